"""`set_many` and `delete_many`: one WRITE_MANY for each node, and ordinary writes for the keys that it did not settle.

Those writes carry the operation ids that the node derives, so sending one is an ordinary retry.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import chain, starmap
from operator import itemgetter
from typing import Any, Final

import attrs

from dynacache.client.calls import Call, call_of
from dynacache.client.compression import compress
from dynacache.client.many import Grouping, delete_calls, raise_failed, set_calls
from dynacache.client.options import Duration
from dynacache.client.requests import LevelName, Requests
from dynacache.client.steps import Steps
from dynacache.client.values import Key, encode_keys, listed
from dynacache.errors import DynacacheError, InvalidRequest, PermissionDenied, UncertainError, error_from_code
from dynacache.wire.messages import ERROR, MANY_LIMIT_KEYS, RESULT, SET, WRITE_MANY
from dynacache.wire.requests import TIMEOUT_AT, field_of, single_writes

LIMIT_BYTES: Final = 128 * 1024
"""The payloads of one request."""
_SMALL_BYTES: Final = LIMIT_BYTES // 8
"""A larger value gains nothing from sharing a request."""
PAUSE_S: Final = 60.0
"""For how long to send only ordinary writes after a node has refused the request, as older clusters do."""
_LEAST_KEYS: Final = 8
_LEAST_TIMEOUT_S: Final = 0.001

Payload = tuple[int, bytes]


@attrs.define(eq=False)
class BulkWriter:
    """One for each client."""

    clock: Callable[[], float]
    paused_until_s: float = 0.0

    def set_many(
        self,
        requests: Requests,
        group: Grouping,
        values: Mapping[Any, Any],
        ttl: Duration | None,
        tags: Iterable[Key],
        level: LevelName | None,
        timeout: Duration | None,
    ) -> Steps[None]:
        """Set keys, and raise as `raise_failed` does."""
        tags = listed("tags", tags) or ()
        items = list(values.items()) if hasattr(values, "items") else []
        if self._may_send(requests, len(items)):
            model = requests.set(*items[0], ttl=ttl, tags=tags, level=level, timeout=timeout)
            keys, others = zip(*items, strict=True)
            encoded = encode_keys(keys, requests.head)
            if model.repeatable and len(set(encoded)) == len(encoded):
                payloads = list(map(requests.codec.encode, others[1:]))
                if requests.namespace in requests.compressions:
                    payloads = list(starmap(compress, payloads))
                first = field_of(model.message, "payload_flags"), field_of(model.message, "payload")
                yield from self._write(requests, group, model, dict(zip(encoded, [first, *payloads], strict=True)))
                return
        yield (calls := set_calls(requests, values, ttl, level, timeout, tags))
        raise_failed(calls)

    def delete_many(
        self,
        requests: Requests,
        group: Grouping,
        keys: Iterable[Key],
        level: LevelName | None,
        timeout: Duration | None,
    ) -> Steps[None]:
        """Delete keys, and raise as `raise_failed` does."""
        keys = listed("keys", keys)
        if self._may_send(requests, len(keys)):
            model = requests.delete(keys[0], level=level, timeout=timeout)
            if model.repeatable:
                yield from self._write(
                    requests, group, model, dict.fromkeys(encode_keys(keys, requests.head), (0, b""))
                )
                return
        yield (calls := delete_calls(requests, keys, level, timeout))
        raise_failed(calls)

    def _may_send(self, requests: Requests, count: int) -> bool:
        is_plain = not requests.is_of_session and requests.namespace not in requests.strong
        return count >= _LEAST_KEYS and is_plain and self.clock() >= self.paused_until_s

    def _write(
        self, requests: Requests, group: Grouping, model: Call[Any], payloads: dict[bytes, Payload]
    ) -> Steps[None]:
        """Write each key as ``model`` writes its own."""
        small, largest = list(payloads), _largest(payloads.values())
        if largest > _SMALL_BYTES:
            small = [key for key in small if len(payloads[key][1]) <= _SMALL_BYTES]
            largest = _largest(map(payloads.__getitem__, small))
        groups = list(group(small))
        sent = [pack(model, part, payloads, requests.next_id()) for keys in groups for part in _parts(keys, largest)]
        calls: list[Call[Any]] = []
        if sum(map(len, groups)) < len(payloads):  # their values are large, or their first owners have failed
            grouped = set(chain(*groups))
            for part in _parts([key for key in payloads if key not in grouped], _largest(payloads.values())):
                calls += _singles(pack(model, part, payloads, requests.next_id()))
        yield [*sent, *calls]
        again = [call for each in sent for call in _unsettled(each)]
        if again:
            refusals = (InvalidRequest.code, PermissionDenied.code)
            if any(each.reply and each.reply[0] == ERROR and each.reply[2] in refusals for each in sent):
                self.paused_until_s = self.clock() + PAUSE_S
            for call in again:
                call.timeout_s = max(sent[0].deadline_s - self.clock(), _LEAST_TIMEOUT_S)
            yield again
        raise_failed([*calls, *again], len(payloads))


def pack(model: Call[Any], keys: list[bytes], payloads: Mapping[bytes, Payload], operation_id: bytes) -> Call[Any]:
    """Return the WRITE_MANY that does for some keys what a plain set or delete does for its own."""
    single, values, ttl_ms, tags = model.message, None, 0, None
    if single[0] == SET:
        values = list(chain.from_iterable(map(payloads.__getitem__, keys)))
        ttl_ms, tags = field_of(single, "ttl_ms"), field_of(single, "tags")
    message = [WRITE_MANY, 0, keys, values, field_of(single, "level"), 0, ttl_ms, operation_id, tags]
    return Call(message, TIMEOUT_AT[WRITE_MANY], keys[0], model.decode, True, True, model.timeout_s, once=True)


def _unsettled(sent: Call[Any]) -> list[Call[Any]]:
    """Return the ordinary writes for the keys of a finished WRITE_MANY that may not have been written."""
    reply = sent.reply
    if reply is not None and reply[0] == RESULT and reply[2:] == [[]]:
        return []
    calls = _singles(sent)
    errors: dict[Call[Any], DynacacheError] = dict.fromkeys(calls, sent.error or UncertainError("malformed reply"))
    if reply is not None and reply[0] == RESULT:
        with suppress(LookupError, TypeError, ValueError):
            errors = {calls[position]: error_from_code(code, text) for position, code, text in reply[2]}
    for call, error in errors.items():
        call.uncertain = None if error.definite else error
        call.tried = (sent.endpoint,) if reply is None and sent.endpoint else ()
    return list(errors)


def _singles(many: Call[Any]) -> list[Call[Any]]:
    return [call_of(message, message[2], many.decode, many.timeout_s) for message in single_writes(many.message)]


def _largest(payloads: Iterable[Payload]) -> int:
    return max(map(len, map(itemgetter(1), payloads)), default=0)


def _parts(keys: list[bytes], largest: int) -> Iterable[list[bytes]]:
    count = max(1, min(MANY_LIMIT_KEYS, LIMIT_BYTES // (largest + 1)))
    return [keys[start : start + count] for start in range(0, len(keys), count)]
