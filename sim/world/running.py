"""An operation in progress, and its record for the checkers.

The record shows what really happened: a fill that got no token is a read, and a default level is the one in the
receipt.
"""

from collections.abc import Mapping
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.results import Fetched, Written
from dynacache.common.wire.metadata import META_CONTEXT, META_EXPIRE_MS, META_RECEIPT, META_UPDATED_MS
from dynacache.types import Level

from ..recording.history import OperationKind, OperationRecord, Outcome
from ..workload.operations import Operation
from .scans import SimScan
from .sessions import SimSession

_NOT_RECORDED = ("level", "full", "plain", "session", "pipeline")
OF_A_VERSION = frozenset({
    OperationKind.SET_IF_VERSION, OperationKind.DELETE_IF_VERSION, OperationKind.INVALIDATE_VERSION,
})  # fmt: skip
"""Operations that send the version which their client saw last."""


@attrs.define(eq=False, repr=False)
class Batch:
    """One attempt of a pipeline. As in the real clients, its calls are settled together once all have ended."""

    members: dict[Call[Any], "Running"]
    outstanding: int


@attrs.define(eq=False, repr=False)
class Running:
    """One operation under way."""

    operation: Operation
    kind: OperationKind
    call: Call[Any]
    call_sequence: int
    call_s: float
    version: bytes | None
    session: SimSession | None = None
    token_sequence: int = 0
    """When a fill was given its token."""
    scan: SimScan | None = None
    """Each call of a scan runs as a copy of this operation."""
    batch: "Batch | None" = None
    many: Call[Any] | None = None
    """The WRITE_MANY that carries this attempt."""

    def record(
        self, sequence: int | None, now_s: float | None, outcome: Outcome, result: Any, metadata: dict[str, Any]
    ) -> OperationRecord:
        """Return the operation's record, without a return time if it is still running. Adds to ``metadata``."""
        operation, kind, session = self.operation, self.kind, self.session
        if kind is OperationKind.FILL and not self.token_sequence:
            kind = OperationKind.GET  # it found a value, or never got to the write
        arguments = {name: value for name, value in operation.arguments.items() if name not in _NOT_RECORDED}
        if kind is OperationKind.GET:
            arguments = {"owner": arguments["owner"]} if "owner" in arguments else {}
        if kind in OF_A_VERSION:
            arguments["version"] = self.version
        # To read around a slow owner, the client names a level itself.
        is_steered = kind is OperationKind.GET and self.call.may_lower_level
        if session is not None:
            metadata["session"] = session.number
        elif not operation.arguments.get("level") and not is_steered:
            metadata["unnamed"] = True
        if self.call.uncertain is not None:
            metadata["uncertain"] = True
        if "pipeline" in operation.arguments:
            metadata["pipeline"] = operation.arguments["pipeline"]
        reply = self.call.reply
        reported = reply[-1] if outcome is Outcome.OK and reply is not None and type(reply[-1]) is dict else {}
        if kind is OperationKind.FILL:
            metadata["token_sequence"] = self.token_sequence
        if isinstance(result, Fetched):
            metadata["siblings"] = [sibling.value for sibling in result.siblings]
            metadata["miss_reason"] = None if result.miss_reason is None else int(result.miss_reason)
            result = result.value if result.found else None
        elif isinstance(result, Written):
            metadata["previous"] = result.previous
            result = result.applied
        for name, short in (
            ("version", META_CONTEXT),
            ("expiry_ms", META_EXPIRE_MS),
            ("updated_ms", META_UPDATED_MS),
            ("receipt", META_RECEIPT),
        ):
            if short in reported:
                metadata[name] = reported[short]
        return OperationRecord(
            number=operation.number,
            client=operation.client,
            kind=kind,
            key=operation.key,
            level=_level(operation, reported) if session is None else session.level(kind),
            call_sequence=self.call_sequence,
            call_s=self.call_s,
            return_sequence=sequence,
            return_s=now_s,
            outcome=outcome,
            result=result,
            arguments=arguments,
            metadata=metadata,
        )


def _level(operation: Operation, reported: Mapping[str, Any]) -> int:
    """Return the operation's level: the requested one, else that in its receipt, else the lowest."""
    level: int = operation.arguments.get("level") or (reported.get(META_RECEIPT) or {}).get("level") or Level.ONE.value
    return level
