"""The short members of a JSON object are found however it is cut into pieces."""

import json

from hypothesis import given
from hypothesis import strategies as st

from dynacache.server.gateway.http.api.skimming import ShortMembers

texts = st.text('a"\\,{}[]:é\n', max_size=6)
values = st.recursive(
    texts | st.integers(), lambda inner: st.lists(inner) | st.dictionaries(texts, inner), max_leaves=8
)


def skimmed(data, step):
    members = ShortMembers()
    for at in range(0, len(data), step):
        members.take(data[at : at + step])
    return members.document()


@given(values, values, values, st.integers(1, 40))
def test_only_the_long_member_is_left_out(key, inside, field, step):
    data = json.dumps({"key": key, "value": [inside, '"' * 5_000], "field": field}, indent=step % 2 or None).encode()
    assert json.loads(skimmed(data, step)) == {"key": key, "field": field}
    assert skimmed(data[:-1], step) is None


@given(st.binary(max_size=30) | texts.map(str.encode))
def test_any_input_ends(data):
    assert len(skimmed(data, 3) or b"") <= len(data) + 2
