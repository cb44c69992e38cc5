"""What all handles share: how a method becomes a call, and what the three kinds of clients make of it.

What: a handle stands for one key that holds a collection: ``cache.hash("cart:7")``. Each of its methods is written down
once, as a function that builds a `Call`, and marked with `operation`, or with `several` where it takes calls to more
than one key. What the application gets is decided by the client that made the handle (its *mode*): an awaitable, the
result at once, or a position in a pipeline. Types say so too, by the overloads of `Operation` and `Several`.

Invariants: a call that exists can be sent: arguments are checked by the table that nodes check them by. Only what reads
is repeated when its fate is unknown: repeated, a push would push twice, and an add would undo a removal made meanwhile.

Why a mode and not a class for each client: some sixty methods, each with a signature and a paragraph, would stand here
three times.
"""

import functools
from collections.abc import Callable, Coroutine, Generator, Iterable, Sequence
from typing import (
    Any,
    ClassVar,
    Concatenate,
    Final,
    Generic,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    Unpack,
    cast,
    overload,
)

from dynacache.client.calls import Call
from dynacache.client.options import Duration, optional_timeout_s, ttl_ms_of
from dynacache.client.requests import LevelName, Requests
from dynacache.client.results import Decode, Decoder, Reply
from dynacache.client.serializers import Codec
from dynacache.client.tags import tags_field
from dynacache.client.values import Key, encode_key
from dynacache.datatypes.operations import OPERATIONS
from dynacache.errors import InvalidRequest, ProtocolError
from dynacache.wire.messages import CALL, RESULT

__all__ = [
    "AtOnce",
    "Awaited",
    "Carrier",
    "Handle",
    "ModeT",
    "Noted",
    "Operation",
    "Reading",
    "Several",
    "Steps",
    "Writing",
    "operation",
    "returned",
    "several",
]

_BY_NAME: Final = {operation.name: operation for operation in OPERATIONS.values()}
_TIMEOUT_POSITION: Final = 6

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Awaited:
    """The mode of handles of the asynchronous client: methods are awaited."""


class AtOnce:
    """The mode of handles of the synchronous client: methods return their results."""


class Noted:
    """The mode of handles of a pipeline: methods return the position of their results."""


ModeT = TypeVar("ModeT")
"""One of the three above."""

Steps = Generator[Sequence[Call[Any]], list[Any], R]
"""A method that takes several calls: it yields those that can go together, is sent their results, and returns."""


class Reading(TypedDict, total=False):
    """Options of methods that read: ``level`` and ``timeout`` (seconds), as everywhere."""

    level: LevelName | None
    timeout: Duration | None


class Writing(Reading, total=False):
    """Options of methods that may begin a collection: ``ttl`` gives all of it so many seconds to live from now; without
    it a collection keeps its life, and a new one lives as long as its namespace says. ``tags`` are words by which
    `invalidate_tag` ends what the call writes; without them that has the tags that the collection was begun with."""

    ttl: Duration | None
    tags: Iterable[Key]


class Carrier(Protocol):
    """A client, as handles see it."""

    @property
    def requests(self) -> Requests:
        """What knows the client's options and namespace."""
        ...

    def carry(self, call: Call[Any]) -> Any:
        """Carry one call to its end; return what the mode says."""
        ...

    def carry_steps(self, steps: Steps[Any]) -> Any:
        """Carry several to theirs."""
        ...


def returned(convert: Callable[[Any, Any], Any] = lambda result, _: result) -> Decoder:
    """Return the decoder that gives what ``convert`` makes of an operation's result and the call's default."""

    def decode(reply: Reply, default: Any, _: int) -> Any:
        if reply[0] != RESULT:
            raise ProtocolError(f"an answer of kind {reply[0]!r} that does not fit the request")
        return convert(reply[2], default)

    return decode


class Operation(Protocol[P, R_co]):
    """A method that is one call: what it returns follows from the mode of its handle."""

    @overload
    def __get__(self, handle: None, owner: Any = None) -> Callable[..., Any]: ...
    @overload
    def __get__(self, handle: "Handle[Awaited]", owner: Any = None) -> Callable[P, Coroutine[Any, Any, R_co]]: ...
    @overload
    def __get__(self, handle: "Handle[AtOnce]", owner: Any = None) -> Callable[P, R_co]: ...
    @overload
    def __get__(self, handle: "Handle[Noted]", owner: Any = None) -> Callable[P, int]: ...


class Several(Protocol[P, R_co]):
    """A method that takes several calls; pipelines have none of these."""

    @overload
    def __get__(self, handle: None, owner: Any = None) -> Callable[..., Any]: ...
    @overload
    def __get__(self, handle: "Handle[Awaited]", owner: Any = None) -> Callable[P, Coroutine[Any, Any, R_co]]: ...
    @overload
    def __get__(self, handle: "Handle[AtOnce]", owner: Any = None) -> Callable[P, R_co]: ...


def operation(build: Callable[Concatenate[Any, P], Call[R]]) -> Operation[P, R]:
    """Make a method of what builds its call."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._carrier.carry(build(self, *args, **kwargs))

    functools.update_wrapper(method, build)
    return cast("Operation[P, R]", method)


def several(build: Callable[Concatenate[Any, P], Steps[R]]) -> Several[P, R]:
    """Make a method of what yields its calls."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._carrier.carry_steps(build(self, *args, **kwargs))

    functools.update_wrapper(method, build)
    return cast("Several[P, R]", method)


class Handle(Generic[ModeT]):
    """One key, with the operations of one type. It costs nothing to make: nothing is sent before a method is called,
    and a key that is not there is an empty collection. ``cache.ttl``, ``touch``, ``exists`` and ``delete`` are for all
    of it, by its key."""

    __slots__ = ("_carrier", "key")

    type_name: ClassVar[str]
    """As in the names of operations (`datatypes.operations`)."""

    def __init__(self, carrier: Carrier, key: Key) -> None:
        """Of a client, or of its handle on a namespace."""
        self._carrier = carrier
        self.key = key

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.key!r})"

    @operation
    def touch(self, ttl: Duration | None, **options: Unpack[Reading]) -> Call[bool]:
        """Set the TTL of the key; return False if it does not exist."""
        return self._carrier.requests.touch(self.key, ttl, **options)

    @operation
    def persist(self, **options: Unpack[Reading]) -> Call[bool]:
        """Remove the TTL of the key; return False if it does not exist."""
        return self._carrier.requests.persist(self.key, **options)

    @property
    def _codec(self) -> Codec:
        return self._carrier.requests.codec

    def _decoding(self, convert: Callable[[Decode, Any, Any], Any]) -> Decoder:
        """Like `returned`, for a conversion that first takes the client's value decoder."""
        return returned(functools.partial(convert, self._codec.decode))

    def _call(
        self,
        name: str,
        arguments: Sequence[Any],
        decode: Decoder,
        default: Any = None,
        *,
        key: Key | None = None,
        ttl: Duration | None = None,
        tags: Iterable[Key] = (),
        level: LevelName | None = None,
        timeout: Duration | None = None,
    ) -> Call[Any]:
        """Build the call of an operation on this key, or on another one of the same type."""
        operation = _BY_NAME[f"{self.type_name}.{name}"]
        operation.check(arguments)
        requests = self._carrier.requests
        encoded = encode_key(self.key if key is None else key, requests.head)
        writes = operation.writes
        wire_level, spread = (requests.options.write(level), False) if writes else requests.options.read(level, None)
        message = [CALL, 0, encoded, operation.number, list(arguments), wire_level, 0]
        words = tags_field(tags)
        if ttl is not None or words:
            if not writes:
                raise InvalidRequest(f"{operation.name}: got a ttl or tags, which a read does not change; see touch")
            message.append(ttl_ms_of(ttl))
        if words:
            message.append(words)
        timeout_s = optional_timeout_s(timeout)
        return Call(message, _TIMEOUT_POSITION, encoded, decode, not writes, writes, timeout_s, spread, default)
