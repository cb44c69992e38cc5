"""Operations that one node decides in one step on one key: conditions, previous values, parts of a value.

What: the names by which caches know them, for `Requests`: most are a `set` or `delete` with an option, or a read that
wants less than the value.

Invariant: none of them is repeated when its fate is unknown, except the reads.

Why names of their own: ``add`` and ``replace`` say what is meant where an option is easily overlooked. What two callers
at once, and two sides of a partition, may see of each stands in docs/atomic.md.
"""

from typing import Any

from dynacache.client import results
from dynacache.client.calls import Call
from dynacache.client.invalidations import Invalidations
from dynacache.client.options import Duration, checked_timeout_s, ttl_ms_of
from dynacache.client.results import Written
from dynacache.client.serializers import Codec
from dynacache.client.values import Key, encode_value
from dynacache.errors import InvalidRequest
from dynacache.types import Level
from dynacache.wire.messages import FLAG_APPEND, FLAG_LENGTH, SET

__all__ = ["SingleKey"]

_SET_TIMEOUT = 6


class SingleKey(Invalidations):
    """The calls; `Requests` is one and provides what they stand on."""

    __slots__ = ()
    codec: Codec

    def set(self, *given: Any, **options: Any) -> Call[Written]:
        """Write a value."""
        raise NotImplementedError

    def delete(self, *given: Any, **options: Any) -> Call[Written]:
        """Delete a key."""
        raise NotImplementedError

    def get(self, *given: Any, **options: Any) -> Call[Any]:
        """Return a value."""
        raise NotImplementedError

    def add(
        self,
        key: Key,
        value: Any,
        *,
        ttl: Duration | None = None,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[Written]:
        """Write a value if the key has none; true when it was written: ``set(..., only_if_absent=True)``."""
        return self.set(key, value, ttl=ttl, only_if_absent=True, level=level, timeout=timeout)

    def replace(
        self,
        key: Key,
        value: Any,
        *,
        ttl: Duration | None = None,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[Written]:
        """Write a value if the key has one; true when it was written: ``set(..., only_if_present=True)``."""
        return self.set(key, value, ttl=ttl, only_if_present=True, level=level, timeout=timeout)

    def compare_and_set(
        self,
        key: Key,
        version: bytes,
        value: Any,
        *,
        ttl: Duration | None = None,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[Written]:
        """Write a value if the key still has the ``version`` of an earlier answer; true when it was written. The
        `Written` has the new version."""
        if not isinstance(version, bytes):
            raise InvalidRequest(f"version: got {type(version).__name__}, expected the bytes of an earlier answer")
        return self.set(key, value, ttl=ttl, version=version, level=level, timeout=timeout)

    def get_and_set(
        self,
        key: Key,
        value: Any,
        default: Any = None,
        *,
        ttl: Duration | None = None,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[Any]:
        """Write a value and return the one it replaced, or ``default``.

        Below level "strong", two callers at different coordinators may both be given the same previous value; both new
        values are then kept as siblings. Use ``set(..., previous=True, receipt=True)`` to learn who coordinated.
        """
        call: Call[Any] = self.set(key, value, ttl=ttl, previous=True, level=level, timeout=timeout)
        call.decode, call.default = self.codec.bind(results.read_previous), default
        return call

    def get_and_delete(
        self,
        key: Key,
        default: Any = None,
        *,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[Any]:
        """Delete a key and return the value it had, or ``default``; two callers may both get it: see `get_and_set`."""
        call: Call[Any] = self.delete(key, previous=True, level=level, timeout=timeout)
        call.decode, call.default = self.codec.bind(results.read_previous), default
        return call

    def append(
        self,
        key: Key,
        value: str | bytes,
        *,
        ttl: Duration | None = None,
        level: Level | str | None = None,
        timeout: Duration | None = None,
    ) -> Call[int]:
        """Put text behind the text of a key, or bytes behind its bytes; return the length that the value has then.

        Without a value the key gets this one, to live ``ttl`` seconds as in `set`; a value that is there keeps its life
        and its tags. Two appends through one coordinator both count. Through different ones at the same moment they are
        two versions, as two sets are, and readers see one of them. One of unknown fate is never retried. Raises
        WrongType where the value is something else, or is stored compressed.
        """
        if not isinstance(value, str | bytes):
            raise InvalidRequest(f"append: got {type(value).__name__}, expected text or bytes")
        encoded = self._key(key)
        flags, payload = encode_value(value)
        ttl_ms = 0 if ttl is None else ttl_ms_of(ttl)
        message: list[Any] = [SET, 0, encoded, flags, payload, self.options.write(level), 0, ttl_ms, FLAG_APPEND]
        timeout_s = None if timeout is None else checked_timeout_s(timeout)
        return Call(message, _SET_TIMEOUT, encoded, results.read_number, False, True, timeout_s)

    def length(
        self,
        key: Key,
        *,
        level: Level | str | None = None,
        timeout: Duration | None = None,
        max_staleness: Duration | None = None,
    ) -> Call[int]:
        """Return how many characters the text of a key has, or how many bytes; 0 when it has no value. The value stays
        where it is. Raises WrongType for any other value."""
        call: Call[Any] = self.get(key, level=level, timeout=timeout, max_staleness=max_staleness)
        call.message[5], call.decode = FLAG_LENGTH, results.read_length
        return call

    def range(
        self,
        key: Key,
        start: int | None = None,
        stop: int | None = None,
        default: Any = None,
        *,
        level: Level | str | None = None,
        timeout: Duration | None = None,
        max_staleness: Duration | None = None,
    ) -> Call[Any]:
        """Return ``value[start:stop]`` of a text or of bytes, or ``default`` when there is no value. Only that part
        travels. Raises WrongType for any other value."""
        for name, place in (("start", start), ("stop", stop)):
            if place is not None and (type(place) is not int or abs(place) >= 2**31):
                raise InvalidRequest(f"{name}: got {place!r:.80}, expected a place within a value")
        call: Call[Any] = self.get(key, default, level=level, timeout=timeout, max_staleness=max_staleness)
        if (start, stop) != (None, None):
            call.message += [None, None, [start, stop]]
        call.decode = results.part_reader(start, stop)
        return call
