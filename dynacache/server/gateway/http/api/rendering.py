"""Writes values of any size as JSON, in bounded memory and a little at a time.

Decoded, a stored value can take fifty times its size. So a large one is read in *runs*: as many consecutive items as
fit a window, decoded together. An item that fills the window is itself read in runs. The text is produced once to learn
its length and encoding, and again while it is sent.
"""

import base64
import codecs
import contextlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Any, Final

import attrs
import msgpack

from dynacache.common.datatypes.listings import Listing
from dynacache.common.encoding.extensions import JSON
from dynacache.common.encoding.values import FROZENSET, SET, TUPLE, decode_value
from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, PAYLOAD_MSGPACK, PAYLOAD_RAW
from dynacache.errors import ProtocolError
from dynacache.server.gateway.http.api.values import EXTENDED, TAGS, Opaque, Stored, is_plain, to_extended, to_json
from dynacache.server.gateway.http.messages import Part, json_bytes
from dynacache.server.gateway.http.steps import Steps

WINDOW_BYTES = 12 * 1024
"""A multiple of three, for base64."""
KEPT_BYTES: Final = 1024 * 1024
"""Text up to this size is produced only once."""
_ITEM_BYTES: Final = 32
"""What an item of a collection counts as, besides its length."""
_ARRAY, _MAP, _TEXT, _BYTES, _EXTENSION = range(5)
_HEADERS: Final = {
    **{0x80 + count: (_MAP, 0) for count in range(16)},
    **{0x90 + count: (_ARRAY, 0) for count in range(16)},
    0xDC: (_ARRAY, 2),
    0xDD: (_ARRAY, 4),
    0xDE: (_MAP, 2),
    0xDF: (_MAP, 4),
    0xD9: (_TEXT, 1),
    0xDA: (_TEXT, 2),
    0xDB: (_TEXT, 4),
    0xC4: (_BYTES, 1),
    0xC5: (_BYTES, 2),
    0xC6: (_BYTES, 4),
    0xC7: (_EXTENSION, 1),
    0xC8: (_EXTENSION, 2),
    0xC9: (_EXTENSION, 4),
}
"""The first byte of a MessagePack item that can be large: its kind, and the size of the length that follows."""
_MALFORMED: Final = (LookupError, TypeError, ValueError, msgpack.UnpackException)
_NO_GAP: Final = re.compile(r"[^\s,:]")
_ITEM_END: Final = re.compile(r"\s*[,:\]}]")
_DECODE: Final = json.JSONDecoder().raw_decode


@attrs.define
class InParts:
    """A long list, dict or set, of which only one part at a time is decoded."""

    listing: Listing
    decode: Callable[[list[Any]], Any]

    @property
    def kind(self) -> type:
        """The type of each part."""
        return type(self.decode([]))

    def __iter__(self) -> Iterator[Any]:
        return chain.from_iterable(map(self.decode, self.listing.parts()))

    def items(self) -> Iterator[Any]:
        """Return the items of a dict."""
        return chain.from_iterable(self.decode(part).items() for part in self.listing.parts())


@attrs.define
class _Text:
    """A large string, as UTF-8, or large bytes."""

    data: memoryview
    is_binary: bool

    def __len__(self) -> int:
        return len(self.data)

    def __iter__(self) -> Iterator[bytes]:
        return (bytes(self.data[at : at + WINDOW_BYTES]) for at in range(0, len(self.data), WINDOW_BYTES))


@attrs.define
class _Items:
    """A large container. The items of a map are its keys and values in turn."""

    runs: Iterator["_Run"]
    """Each must be used up before the next is taken."""
    is_map: bool = False
    is_set: bool = False


_Run = list[Any] | Stored | _Text | _Items
"""Some decoded items, or one large item."""


@attrs.define
class _Packed:
    """A position in MessagePack."""

    data: memoryview
    at: int = 0

    def large(self) -> _Run:
        data = self.data
        start = self.at
        kind, width = _HEADERS[data[start]]
        self.at += 1 + width
        count = int.from_bytes(data[start + 1 : self.at]) if width else data[start] & 15
        if kind in (_ARRAY, _MAP):
            return _Items(self._runs(2 * count if kind == _MAP else count), kind == _MAP)
        self.at += count + (kind == _EXTENSION)
        if self.at > len(data):
            raise ValueError("it is cut short")
        content = data[self.at - count : self.at]
        if kind != _EXTENSION:
            return _Text(content, kind == _BYTES)
        code = data[self.at - count - 1]
        if code == JSON:
            return _Json(str(content, "utf-8", "surrogatepass").lstrip()).large()
        if code in (SET, FROZENSET, TUPLE) and type(items := _Packed(content).large()) is _Items:
            return _Items(items.runs, is_set=code != TUPLE)
        return [decode_value(PAYLOAD_MSGPACK, bytes(data[start : self.at]))]

    def _runs(self, count: int) -> Iterator[_Run]:
        while count:
            window = self.data[self.at : self.at + WINDOW_BYTES]
            unpacker = msgpack.Unpacker(read_size=WINDOW_BYTES)
            unpacker.feed(window)
            taken = size = 0
            with contextlib.suppress(msgpack.OutOfData):
                while taken < count:
                    unpacker.skip()
                    taken, size = taken + 1, unpacker.tell()
            self.at = self.at + size
            count = count - (taken or 1)
            yield decode_value(PAYLOAD_MSGPACK, b"\xdd" + taken.to_bytes(4) + window[:size]) if taken else self.large()


@attrs.define
class _Json:
    """A position in the text that the JSON serializer has stored."""

    text: str
    at: int = 0

    def large(self) -> _Run:
        if (first := self.text[self.at]) in "[{":
            self.at += 1
            return _Items(self._runs(), first == "{")
        value, self.at = _DECODE(self.text, self.at)
        return _Text(memoryview(value.encode("utf-8", "surrogatepass")), False) if type(value) is str else [value]

    def _runs(self) -> Iterator[_Run]:
        is_done = False
        while not is_done:
            window = self.text[self.at : self.at + WINDOW_BYTES]
            at = 0
            run = []
            with contextlib.suppress(json.JSONDecodeError):
                while not (is_done := window.startswith(("]", "}"), at := _after_gap(window, at))):
                    value, end = _DECODE(window, at)
                    if not _ITEM_END.match(window, end):  # a number may go on behind the window
                        break
                    run.append(value)
                    at = end
            self.at += at + is_done
            yield run if at or is_done else self.large()


def _after_gap(text: str, at: int) -> int:
    found = _NO_GAP.search(text, at)
    return found.start() if found else len(text)


def _opened(stored: Stored) -> _Run:
    """Return the run of one stored value. Raises what malformed MessagePack causes."""
    stored = stored.inflated()
    if len(stored.payload) <= WINDOW_BYTES or stored.flags & PAYLOAD_COMPRESSED:
        return [stored.decoded()]
    data = memoryview(stored.payload)
    return _Text(data, True) if stored.flags & PAYLOAD_RAW else _Packed(data).large()


def bytes_of(stored: Stored) -> Part | None:
    """Return stored bytes, or a stored string as UTF-8. Return None for any other value."""
    with contextlib.suppress(ProtocolError, *_MALFORMED):
        match _opened(stored):
            case _Text() as text:
                return text
            case [bytes() as data]:
                return data
            case [str() as string]:
                return string.encode("utf-8", "surrogatepass")
    return None


def _listed(items: Iterable[Any]) -> Iterator[_Run]:
    """Return the runs of a collection's members and values."""
    run: list[Any] = []
    size = 0
    for item in items:
        if type(item) is not Stored:
            run.append(item)
            size += _ITEM_BYTES + (len(item) if isinstance(item, str | bytes) else 0)
        elif item.is_within(WINDOW_BYTES):
            run.append(item.decoded())
            size += _ITEM_BYTES + len(item.payload)
        else:
            yield from (run, item)
            run = []
            size = 0
        if size > WINDOW_BYTES:
            yield run
            run = []
            size = 0
    yield run


class _Rendering:
    """The text of one value. It is right once a pass over it leaves `encoding_choices` unchanged."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self.size_bytes = 0
        self.is_extended = type(value) is Stored and bool(value.flags & PAYLOAD_RAW)
        self._paired: set[tuple[Stored | None, int]] = set()
        """The large maps that need ``$map`` in the extended encoding, by stored value and their number in it."""
        self._failed: dict[Stored, Opaque] = {}
        self._map: tuple[Stored | None, int] = None, 0

    def __len__(self) -> int:
        return self.size_bytes

    def __iter__(self) -> Iterator[bytes]:
        value = self.value
        self._map = (None, 0)
        if isinstance(value, dict) or (type(value) is InParts and value.kind is dict):
            return self._run(_Items(_listed(chain.from_iterable(value.items())), is_map=True))
        return self._run(value if type(value) is Stored else _Items(_listed(value)))

    def encoding_choices(self) -> tuple[int, int] | None:
        """Return how many maps and values the extended encoding treats specially, or None in the plain encoding."""
        return (len(self._paired), len(self._failed)) if self.is_extended else None

    def _run(self, run: _Run) -> Iterator[bytes]:
        if isinstance(run, list):
            self.is_extended = self.is_extended or not is_plain(run)
            yield json_bytes(to_extended(run) if self.is_extended else run)[1:-1]
        elif isinstance(run, Stored):
            yield from self._stored(run)
        elif isinstance(run, _Text):
            yield from self._text(run)
        else:
            yield from self._members(run) if run.is_map else self._array(run)

    def _stored(self, stored: Stored) -> Iterator[bytes]:
        self._map = stored, 0
        try:
            yield from self._run([self._failed[stored]] if stored in self._failed else _opened(stored))
            return
        except RecursionError:
            reason = "the value is nested too deeply"
        except ProtocolError as error:
            reason = str(error)
        except _MALFORMED as error:
            reason = f"cannot decode the stored value: {str(error)[:100]!a}"
        assert not self.size_bytes, "the text's length has been announced"
        self._failed[stored] = Opaque(reason)
        self.is_extended = True

    def _text(self, text: _Text) -> Iterator[bytes]:
        if text.is_binary:
            self.is_extended = True
            yield from chain((b'{"$bytes": "',), map(base64.b64encode, text), (b'"}',))
        else:
            pieces = codecs.iterdecode(text, "utf-8", "surrogatepass")
            yield from chain((b'"',), (json_bytes(piece)[1:-1] for piece in pieces), (b'"',))

    def _array(self, items: _Items) -> Iterator[bytes]:
        self.is_extended = self.is_extended or items.is_set
        separator = b""
        yield b'{"$set": [' if items.is_set else b"["
        for run in items.runs:
            if run != []:
                yield separator
                yield from self._run(run)
                separator = b", "
        yield b"]}" if items.is_set else b"]"

    def _members(self, items: _Items) -> Iterator[bytes]:
        identity = self._map = self._map[0], self._map[1] + 1
        is_paired = self.is_extended and identity in self._paired
        count = 0
        first = None
        yield b'{"$map": [' if is_paired else b"{"
        for run in _aligned(items.runs):
            size = len(run) if isinstance(run, list) else 1
            if count % 2:
                yield b", " if is_paired else b": "
                yield from self._run(run)
                yield b"]" * is_paired
            else:
                is_text = isinstance(run, _Text) and not run.is_binary
                keys = run[::2] if isinstance(run, list) else ["" if is_text else None]
                first = first if count else keys[0]
                if not {str}.issuperset(map(type, keys)):
                    self.is_extended = True
                    self._paired.add(identity)
                yield b", " * (count > 0) + b"[" * (is_paired and size == 1)
                if not isinstance(run, list) or size == 1:
                    yield from self._run(run)
                elif self.is_extended and identity in self._paired:
                    yield from self._run(list(zip(keys, run[1::2], strict=True)))
                else:
                    yield from self._pairs(run)
            count += size
        if count % 2:
            raise ValueError("a key has no value")
        if count == 2 and type(first) is str and first in TAGS:
            self._paired.add(identity)
        yield b"]}" if is_paired else b"}"

    def _pairs(self, run: list[Any]) -> Iterator[bytes]:
        values = run[1::2]
        self.is_extended = self.is_extended or not is_plain(values)
        yield json_bytes(dict(zip(run[::2], to_extended(values) if self.is_extended else values, strict=True)))[1:-1]


def _aligned(runs: Iterator[_Run]) -> Iterator[_Run]:
    """Split the runs of a map, so that each is whole members or a single item."""
    count = 0
    for run in runs:
        if isinstance(run, list):
            start = count % 2
            end = max(start, len(run) - (len(run) - start) % 2)
            yield from filter(None, (run[:start], run[start:end], run[end:]))
        else:
            yield run
        count += len(run) if isinstance(run, list) else 1


def with_value(
    before: Mapping[str, Any], name: str, value: Any, after: Mapping[str, Any], kept_bytes: int = KEPT_BYTES
) -> Steps[list[Part]]:
    """Return the text of an object: some members, a value under ``name`` with its encoding if needed, and others.

    The value may be `Stored`, or a list, dict or `InParts` with such items.
    """
    is_stored = type(value) is Stored
    if value.is_within(min(WINDOW_BYTES, kept_bytes)) if is_stored else not isinstance(value, dict | list | InParts):
        return [json_bytes({**before, **to_json(name, value.decoded() if is_stored else value), **after})]
    rendering = _Rendering(value)
    while True:
        choices_before = rendering.encoding_choices()
        kept = []
        size = 0
        paused_at = 0
        for piece in rendering:
            size += len(piece)
            if size <= kept_bytes:
                kept.append(piece)
            if size - paused_at >= WINDOW_BYTES // 2:
                paused_at = size
                yield None
        if rendering.encoding_choices() == choices_before:
            break
    rendering.size_bytes = size
    rest = {"encoding": EXTENDED, **after} if rendering.is_extended else after
    opening = b'%b, "%b": ' % (json_bytes(before)[:-1], name.encode())
    closing = b", " + json_bytes(rest)[1:] if rest else b"}"
    return [b"".join([opening, *kept, closing])] if size <= kept_bytes else [opening, rendering, closing]
