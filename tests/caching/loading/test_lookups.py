"""The short path of a cached function's hit gives what the general path gives."""

import contextlib
import itertools

import attrs
import pytest

import dynacache
from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.loading.load import load_steps
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import decode_result, encode_result
from dynacache.caching.results.entries import SHAPE, freshness_tag
from dynacache.client.io import hooks
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.serializers import BUILT_IN
from dynacache.client.steps import Invoke
from dynacache.common import fast_paths
from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.messages import GET, LEASE, VALUE
from dynacache.common.wire.metadata import META_CONTEXT, META_EXPIRE_MS, META_SESSION_MARK, META_TAGS, META_UPDATED_MS
from tests.caching.loading.outage import Outage


@attrs.frozen
class User:
    name: str


def load_user() -> User:
    return User("ada")


def both_ways(monkeypatch, function, *arguments):
    outcomes = []
    for enabled in (True, False):
        monkeypatch.setattr(fast_paths, "enabled", enabled)
        try:
            outcomes.append(function(*arguments))
        except (TypeError, dynacache.DynacacheError) as error:
            outcomes.append(repr(error))
    return outcomes


def after_first_read(options, age_s, tags, extra, payload):
    runtime, policy = Outage(), Policy(ttl=10, **options)
    runtime.is_renewing = True
    steps = load_steps(Requests(Options(), b"client"), "k", load_user, policy, (), runtime)
    [read] = next(steps)
    metadata = {
        META_CONTEXT: b"1",
        META_UPDATED_MS: 0,
        META_EXPIRE_MS: 20_000,
        META_SESSION_MARK: make_mark(1000 * age_s << 16),
        META_TAGS: tags,
    }
    read.reply = [VALUE, 1, 0, payload, metadata | extra]
    try:
        step = next(steps)
    except StopIteration as end:
        return end.value, policy.statistics()
    return "loads" if isinstance(step, Invoke) else step[0].message, policy.statistics()


def test_every_kind_of_entry_is_treated_alike(monkeypatch):
    for case in itertools.product(
        [{}, {"stale_while_revalidate": 10}, {"stale_if_error": 10}, {"early_refresh": 3}],
        [0, 7, 10, 15],
        [[], [b"own"], [freshness_tag(10, 10)], [SHAPE + b"other"]],
        [{}, {"l": False}, {"l": True, "f": b"token"}, {"l": None, "f": b"token"}, {"m": [1, 1]}],
        [encode_result(BUILT_IN, load_user, load_user())[1], b"\xc0", b"\xc1"],
    ):
        short, general = both_ways(monkeypatch, after_first_read, *case)
        assert short == general, case


def test_arguments_are_bound_as_python_binds_them(monkeypatch):
    def plain(a, b=2): ...
    def keyword_only(a, *, b, c=3): ...
    def positional_only(a, /, b=2): ...
    def variable(a, *b, **c): ...

    for function in (plain, keyword_only, positional_only, variable):
        keys = KeyMaker(function, None, (), ())
        for count, names in itertools.product(range(4), ["", "a", "b", "ba", "cb", "abc", "z"]):
            short, general = both_ways(monkeypatch, keys.key, (7, 8, 9)[:count], {name: name for name in names})
            assert short == general


@pytest.mark.parametrize("size", [0, 300, 70_000])
def test_a_typed_result_is_recognized_at_any_size(size):
    user = User("n" * size)
    assert decode_result(BUILT_IN, load_user, *encode_result(BUILT_IN, load_user, user)) == user


def test_only_a_load_makes_tags_and_it_gives_up_its_lease_if_that_fails(monkeypatch):
    tagged, sent = [], []
    with dynacache.Client("memory://hits") as cache:

        @cache.cached(ttl=60, timeout=60, tags=lambda number: tagged.append(number) or [str(1 / number)])
        def same(number):
            return number

        assert [same(1), same(1), tagged] == [1, 1, [1]]
        monkeypatch.setattr(hooks, "observer", lambda calls: contextlib.nullcontext(sent.append(calls[0].message[0])))
        assert [same(0), sent, same.statistics().uncacheable] == [0, [GET, LEASE], 1]
