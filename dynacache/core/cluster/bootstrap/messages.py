"""The four bootstrap messages, encoded as msgpack maps.

Requests and replies have one form and carry the sender's whole state, so they may be lost, repeated or late, and need
no request ids. Unknown keys are ignored, so that later releases can add some.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.common.features import OLDEST_VERSION, STEP_THROUGH
from dynacache.common.placement.checks import WireValueError, integer, parsed_once, sequence, shown, text
from dynacache.common.placement.partitions import partition_shift
from dynacache.common.placement.table import MAX_REPLICATION_FACTOR, NODE_ID_LIMIT_CHARACTERS, MemberTable
from dynacache.core.placement.bootstrap_record import (
    MAX_FOUNDERS,
    BootstrapRecord,
    Candidate,
    Incarnations,
    incarnations_from_wire,
)
from dynacache.types import NodeId

MAX_CANDIDATES = 2 * MAX_FOUNDERS
REASON_LIMIT_CHARACTERS = 500
TOO_OLD = f"is in a cluster whose protocol version is too old; {STEP_THROUGH}"


@attrs.frozen
class Numbers:
    """The settings on which all founders must agree."""

    founders: int
    partition_count: int
    replication_factor: int


@attrs.frozen
class Lock:
    """A round that all its members promised, and the founders that it settled on."""

    round: Incarnations
    value: tuple[Candidate, ...]


@attrs.frozen
class Promise:
    """A promise to take part in no earlier round, with the latest lock known at that time."""

    round: Incarnations
    reported: Lock | None


@attrs.frozen
class Standing:
    """A candidate's whole state. ``candidates`` includes the sender."""

    node_id: NodeId
    numbers: Numbers
    candidates: tuple[Candidate, ...]
    promise: Promise | None
    lock: Lock | None
    supported_version: int = OLDEST_VERSION
    """The sender's highest protocol version."""


@attrs.frozen
class Asking:
    """A node that only wants to join an existing cluster."""

    node_id: NodeId


@attrs.frozen
class Known:
    """The cluster exists: its record, the sender's member table, and the protocol version that all members support."""

    node_id: NodeId
    record: BootstrapRecord
    table: MemberTable
    version: int = OLDEST_VERSION


@attrs.frozen
class Refused:
    """The request was not served."""

    reason: str


BootstrapMessage = Standing | Asking | Known | Refused


def is_too_old(message: BootstrapMessage) -> bool:
    """Return whether a message describes a cluster with a member that this release cannot work with."""
    return isinstance(message, Known) and message.version < OLDEST_VERSION


def encode(message: BootstrapMessage) -> dict[str, object]:
    """Return a message's wire form."""
    if isinstance(message, Standing):
        return {
            "kind": "standing",
            "node": message.node_id,
            "numbers": list(attrs.astuple(message.numbers)),
            "candidates": [candidate.to_wire() for candidate in message.candidates],
            "promise": _promise_to_wire(message.promise),
            "lock": _lock_to_wire(message.lock),
            "version": message.supported_version,
        }
    if isinstance(message, Known):
        record = message.record.to_wire()
        table = message.table.wire
        return {"kind": "known", "node": message.node_id, "record": record, "table": table, "version": message.version}
    if isinstance(message, Asking):
        return {"kind": "asking", "node": message.node_id}
    return {"kind": "refused", "reason": message.reason}


def decode(wire: object) -> BootstrapMessage:
    """Parse a message. Raises ``WireValueError``."""
    if not isinstance(wire, dict):
        raise WireValueError(f"bootstrap message: got {shown(wire)}, expected a map")
    kind = wire.get("kind")
    decoder = _DECODERS.get(kind) if isinstance(kind, str) else None
    if decoder is None:
        raise WireValueError(f"kind of bootstrap message: got {shown(kind)}, expected one of {', '.join(_DECODERS)}")
    return decoder(wire)


def _node_id(wire: Mapping[object, object]) -> NodeId:
    return text(wire.get("node"), "node id", 1, NODE_ID_LIMIT_CHARACTERS)


def _version(wire: Mapping[object, object]) -> int:
    return integer(wire.get("version"), "protocol version", 1, 255)


def _standing(wire: Mapping[object, object]) -> Standing:
    numbers = sequence(wire.get("numbers"), "numbers", 3, 3)
    partition_shift(numbers[1])
    return Standing(
        node_id=_node_id(wire),
        numbers=Numbers(
            integer(numbers[0], "founders", 1, MAX_FOUNDERS),
            numbers[1],
            integer(numbers[2], "replication factor", 1, MAX_REPLICATION_FACTOR),
        ),
        candidates=_known_candidates(wire.get("candidates")),
        promise=_promise_from_wire(wire.get("promise")),
        lock=_lock_from_wire(wire.get("lock")),
        supported_version=_version(wire),
    )


def _asking(wire: Mapping[object, object]) -> Asking:
    return Asking(_node_id(wire))


def _known(wire: Mapping[object, object]) -> Known:
    record = BootstrapRecord.from_wire(wire.get("record"))
    table = MemberTable.from_wire(wire.get("table"))
    numbers = (record.cluster_id, record.partition_count, record.replication_factor)
    if numbers != (table.cluster_id, table.partition_count, table.replication_factor):
        raise WireValueError(f"member table: got cluster {table.cluster_id.hex()}, expected {record.cluster_id.hex()}")
    return Known(_node_id(wire), record, table, _version(wire))


def _refused(wire: Mapping[object, object]) -> Refused:
    return Refused(text(wire.get("reason"), "reason", 0, REASON_LIMIT_CHARACTERS))


_DECODERS: dict[str, Callable[[Mapping[object, object]], BootstrapMessage]] = {
    "standing": _standing,
    "asking": _asking,
    "known": _known,
    "refused": _refused,
}


def _candidates(wire: object, limit: int) -> tuple[Candidate, ...]:
    found = [Candidate.from_wire(item) for item in sequence(wire, "candidates", 1, limit)]
    if len({candidate.node_id for candidate in found}) != len(found):
        raise WireValueError("candidates: expected distinct node ids")
    return tuple(found)


@parsed_once
def _known_candidates(wire: object) -> tuple[Candidate, ...]:
    return _candidates(wire, MAX_CANDIDATES)


def _lock_to_wire(lock: Lock | None) -> list[object] | None:
    return None if lock is None else [lock.round, [candidate.to_wire() for candidate in lock.value]]


@parsed_once
def _lock_from_wire(wire: object) -> Lock | None:
    if wire is None:
        return None
    fields = sequence(wire, "lock", 2, 2)
    return Lock(incarnations_from_wire(fields[0], "round"), _candidates(fields[1], MAX_FOUNDERS))


def _promise_to_wire(promise: Promise | None) -> list[object] | None:
    return None if promise is None else [promise.round, _lock_to_wire(promise.reported)]


@parsed_once
def _promise_from_wire(wire: object) -> Promise | None:
    if wire is None:
        return None
    fields = sequence(wire, "promise", 2, 2)
    return Promise(incarnations_from_wire(fields[0], "round"), _lock_from_wire(fields[1]))
