"""The membership messages and their strict parsing.

A message is a list that begins with its kind. Kinds and fields are append-only, and a reader skips those it does not
know, so different releases interoperate. A datagram carries several messages, and a TCP message one.

1 PING          sequence, target id               probe
    2 PING_REQUEST  sequence, target id, host, port   indirect probe
    3 ACK           sequence                          the target answered
    4 NACK          sequence                          the relay is alive, but the target did not answer
    5 CLAIM         state, id, generation, incarnation, host, port, source, stopped, zone, weight,
                    oldest protocol, newest protocol
    6 PUSH          cluster id, [claim fields ...]    the sender's table; asks for the receiver's
    7 PULL          cluster id, [claim fields ...]    the reply to a PUSH
    8 LAG_NOTICE    target id                         it has missed a write (``node.health.lag``)

Readers never raise. They return None for anything malformed or outside the limits of `state`.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs
import msgpack

from dynacache.core.cluster.swim.state import Claim, Liveness, Member

PING: Final = 1
PING_REQUEST: Final = 2
ACK: Final = 3
NACK: Final = 4
CLAIM: Final = 5
PUSH: Final = 6
PULL: Final = 7
LAG_NOTICE: Final = 8

SEQUENCE_LIMIT: Final = 2**32
CLUSTER_ID_LIMIT_BYTES: Final = 64
_CLAIM_FIELDS: Final = 12
_CLAIM_LENGTH: Final = 1 + _CLAIM_FIELDS
_CLAIMS_REMEMBERED: Final = 8_192
_STATES: Final = {int(state): state for state in Liveness}


@attrs.frozen
class Ping:
    """Asks `target_id` for an ACK. Any other receiver ignores it."""

    sequence: int
    target_id: str


@attrs.frozen
class PingRequest:
    """Asks the receiver to ping `target_id` at `host`, `port` and to pass on the ACK, or to send a NACK."""

    sequence: int
    target_id: str
    host: str
    port: int


@attrs.frozen
class Ack:
    """Answers the PING or PING_REQUEST of that sequence."""

    sequence: int


@attrs.frozen
class Nack:
    """The relay of that PING_REQUEST has had no answer yet."""

    sequence: int


@attrs.frozen
class LagNotice:
    """Reports that `target_id` has missed a write of the sender. Any other receiver ignores it."""

    target_id: str


@attrs.frozen
class Exchange:
    """A whole member table: a PULL if `is_answer`, otherwise a PUSH. `refused` counts malformed claims."""

    cluster_id: bytes
    claims: list[Claim]
    is_answer: bool
    refused: int = 0


Message = Ping | PingRequest | Ack | Nack | LagNotice | Claim
"""The messages that a datagram can hold."""


def claim_fields(member: Member, source: str) -> list[object]:
    """Return a claim's fields in wire order, without the kind."""
    return [
        int(member.state),
        member.node_id,
        member.generation,
        member.incarnation,
        member.host,
        member.port,
        source,
        int(member.stopped),
        member.zone,
        member.weight,
        member.protocol_minimum,
        member.protocol_maximum,
    ]


def encode_claim(member: Member, source: str) -> bytes:
    """Return a CLAIM as msgpack."""
    fields = claim_fields(member, source)
    key = tuple(fields)
    encoded = _encodings.get(key)
    if encoded is None:
        encoded = msgpack.packb([CLAIM, *fields])
        if len(_encodings) >= _CLAIMS_REMEMBERED:
            _encodings.clear()
        _encodings[key] = encoded
    return encoded


def read_claim(fields: object) -> Claim | None:
    """Parse a claim's fields, without the kind. Returns None if they are malformed."""
    if type(fields) is not list or len(fields) < _CLAIM_FIELDS:
        return None
    key = tuple(fields) if len(fields) == _CLAIM_FIELDS else tuple(fields[:_CLAIM_FIELDS])
    try:
        claim = _claims.get(key)
    except TypeError:
        return None  # an unhashable field, such as a list
    state, _, generation, incarnation, _, port, _, stopped, _, weight, oldest, newest = key
    # True and 1.0 equal 1 as cache keys, but must be rejected.
    if not (
        type(state) is type(generation) is type(incarnation) is type(port) is int
        and type(stopped) is type(weight) is type(oldest) is type(newest) is int
    ):
        return None
    if claim is None:
        claim = _claim_of(*key)
        if claim is not None:
            if len(_claims) >= _CLAIMS_REMEMBERED:
                _claims.clear()
            _claims[key] = claim
    return claim


def read_message(fields: object) -> Message | None:
    """Parse a message. Returns None if it is malformed or of an unknown kind."""
    if type(fields) is not list or not fields or type(fields[0]) is not int:
        return None
    reader = _READERS.get(fields[0])
    return None if reader is None else reader(fields[1:])


def read_messages(lists: list[object]) -> tuple[list[Message], int]:
    """Return a datagram's messages, and how many were skipped."""
    messages: list[Message] = []
    for fields in lists:
        if type(fields) is list and len(fields) == _CLAIM_LENGTH and fields[0] == CLAIM and type(fields[0]) is int:
            message: Message | None = read_claim(fields[1:])  # the most common message
        else:
            message = read_message(fields)
        if message is not None:
            messages.append(message)
    return messages, len(lists) - len(messages)


def exchange_payload(cluster_id: bytes, table: Iterable[tuple[Member, str]], *, is_answer: bool) -> list[object]:
    """Return a PUSH or PULL of (member, source) pairs."""
    return [PULL if is_answer else PUSH, cluster_id, [claim_fields(member, source) for member, source in table]]


def read_stream(payload: object, members_limit: int) -> Message | Exchange | None:
    """Parse a TCP message, or return None. A table of more than `members_limit` claims is rejected whole."""
    if type(payload) is tuple:
        payload = list(payload)
    if type(payload) is not list or not payload or type(payload[0]) is not int:
        return None
    if payload[0] in (PUSH, PULL):
        return _read_exchange(payload, members_limit)
    return read_message(payload)


def _read_exchange(payload: Sequence[object], members_limit: int) -> Exchange | None:
    if len(payload) < 3:
        return None
    kind, cluster_id, table = payload[:3]
    if type(cluster_id) is not bytes or len(cluster_id) > CLUSTER_ID_LIMIT_BYTES:
        return None
    if not isinstance(table, list | tuple) or len(table) > members_limit:
        return None
    claims = [read_claim(list(fields) if type(fields) is tuple else fields) for fields in table]
    good = [claim for claim in claims if claim is not None]
    return Exchange(cluster_id, good, kind == PULL, len(claims) - len(good))


_encodings: Final[dict[tuple[object, ...], bytes]] = {}
"""A cache of encoded claims by their fields."""
_claims: Final[dict[tuple[object, ...], Claim]] = {}
"""A cache of parsed claims by their fields, since tables and rumors repeat them. It is cleared when full."""


def _claim_of(
    state: object,
    node_id: str,
    generation: int,
    incarnation: int,
    host: str,
    port: int,
    source: object,
    stopped: object,
    zone: str,
    weight: int,
    oldest: int,
    newest: int,
) -> Claim | None:
    """Validate untrusted fields and return their claim, or None."""
    if type(state) is not int or type(source) is not str or type(stopped) is not int:
        return None
    known_state = _STATES.get(state)
    if known_state is None or stopped not in (0, 1) or not 1 <= len(source) <= 64:
        return None
    try:
        member = _member_of(
            known_state, node_id, generation, incarnation, host, port, stopped == 1, zone, weight, oldest, newest
        )
        source.encode()
    except ValueError:
        return None
    return Claim(member, source)


@functools.lru_cache(maxsize=_CLAIMS_REMEMBERED, typed=True)
def _member_of(
    state: Liveness,
    node_id: str,
    generation: int,
    incarnation: int,
    host: str,
    port: int,
    stopped: bool,
    zone: str,
    weight: int,
    oldest: int,
    newest: int,
) -> Member:
    """Return an interned record, so that most comparisons are identity checks."""
    return Member(node_id, host, port, generation, incarnation, state, stopped, zone, weight, oldest, newest)


def _is_sequence(value: object) -> bool:
    return type(value) is int and 0 <= value < SEQUENCE_LIMIT


def _is_text(value: object, limit: int) -> bool:
    return type(value) is str and 1 <= len(value) <= limit


def _read_ping(fields: Sequence[object]) -> Ping | None:
    if len(fields) < 2:
        return None
    sequence, target_id = fields[:2]
    if not isinstance(sequence, int) or not isinstance(target_id, str):
        return None
    return Ping(sequence, target_id) if _is_sequence(sequence) and _is_text(target_id, 64) else None


def _read_ping_request(fields: Sequence[object]) -> PingRequest | None:
    if len(fields) < 4:
        return None
    sequence, target_id, host, port = fields[:4]
    if not isinstance(sequence, int) or not isinstance(target_id, str):
        return None
    if not isinstance(host, str) or not isinstance(port, int):
        return None
    if not (_is_sequence(sequence) and _is_text(target_id, 64) and _is_text(host, 255)):
        return None
    return PingRequest(sequence, target_id, host, port) if _is_sequence(port) and port < 65_536 else None


def _read_ack(fields: Sequence[object]) -> Ack | None:
    sequence = fields[0] if fields else None
    return Ack(sequence) if isinstance(sequence, int) and _is_sequence(sequence) else None


def _read_nack(fields: Sequence[object]) -> Nack | None:
    sequence = fields[0] if fields else None
    return Nack(sequence) if isinstance(sequence, int) and _is_sequence(sequence) else None


def _read_lag_notice(fields: Sequence[object]) -> LagNotice | None:
    target_id = fields[0] if fields else None
    return LagNotice(target_id) if isinstance(target_id, str) and _is_text(target_id, 64) else None


_READERS: Final[dict[int, Callable[[list[object]], Message | None]]] = {
    PING: _read_ping,
    PING_REQUEST: _read_ping_request,
    ACK: _read_ack,
    NACK: _read_nack,
    CLAIM: read_claim,
    LAG_NOTICE: _read_lag_notice,
}
