"""``SORT``."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.datatypes.operations import LIST, SET, SORTED_SET
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import double, each_option, integer
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import replace
from dynacache.gateway.resp.commands.hashes import get_fields
from dynacache.gateway.resp.mapping import element_bytes, member_bytes, stored_element
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.plans import Ask, Script, each, or_none
from dynacache.gateway.resp.replies import WRONG_TYPE, CommandError
from dynacache.gateway.resp.table import READ, WRITE, Group

command = Group("Keys")

_OPTIONS: Final = {b"ASC": 0, b"DESC": 0, b"ALPHA": 0, b"LIMIT": 2, b"BY": 1, b"GET": 1}
_NOT_NUMBERS: Final = "ERR One or more scores can't be converted into double"
_NOTE: Final = "Reads each key separately. `ALPHA` compares bytes."


def _elements(key: bytes) -> Script[list[bytes]]:
    entry: Entry = yield native.fetch(key)
    if entry.type_code == LIST:
        return list(map(element_bytes, (yield native.call(key, "list.range"))))
    if entry.type_code == SET:
        return sorted(map(member_bytes, (yield native.call(key, "set.members"))))
    if entry.type_code == SORTED_SET:
        return list(map(member_bytes, (yield native.call(key, "sorted_set.range"))[::2]))
    if entry.found:
        raise CommandError(WRONG_TYPE)
    return []


def _looked_up(client: Client, pattern: bytes, elements: Sequence[bytes]) -> Script[list[Any]]:
    """Return what a pattern such as ``weight_*`` or ``user_*->name`` names for each element."""
    if pattern == b"#":
        return list(elements)
    before, star, after = pattern.partition(b"*")
    if not star:
        return [None] * len(elements)
    end, _, field = after.partition(b"->")

    def read(element: bytes) -> Ask:
        if field:
            return get_fields(client, before + element + end, field).then(lambda values: values[0])
        return native.get(client.key(before + element + after))

    return list(map(or_none, (yield each(list(map(read, elements))))))


@command("SORT", -2, WRITE, True, note=_NOTE)
@command("SORT_RO", -2, READ, False, note=_NOTE)
def _sort(client: Client, may_store: bool, key: bytes, *rest: bytes) -> Script[Any]:
    in_order = list(each_option(rest, _OPTIONS | ({b"STORE": 1} if may_store else {})))
    given = dict(in_order)
    offset, count = map(integer, given.get(b"LIMIT", (b"0", b"-1")))
    reverse = [name for name, _ in in_order if name in (b"ASC", b"DESC")][-1:] == [b"DESC"]
    elements = yield from _elements(client.key(key))
    (by,) = given.get(b"BY", [b"#"])
    if b"BY" not in given or b"*" in by:
        weights = yield from _looked_up(client, by, elements)
        keys = [(one is not None, one) if b"ALPHA" in given else double(one or b"0", _NOT_NUMBERS) for one in weights]
        elements = [element for _, element in sorted(zip(keys, elements, strict=True))]
    elements = elements[:: -1 if reverse else 1][max(offset, 0) :][: None if count < 0 else count]
    columns = []
    for pattern in [values[0] for name, values in in_order if name == b"GET"] or [b"#"]:
        columns.append((yield from _looked_up(client, pattern, elements)))  # noqa: PERF401 - a comprehension cannot yield
    values = [value for row in zip(*columns, strict=True) for value in row]
    if b"STORE" not in given:
        return values
    yield replace(client.key(given[b"STORE"][0]), "list.push_right", [stored_element(one or b"") for one in values])
    return len(values)
