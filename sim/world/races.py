"""Runs the races of ``workload.late_writes``: the write, the overwrite once that has ended, and a read."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.common.wire.messages import GET, PAYLOAD_RAW, SET, VALUE
from dynacache.common.wire.positions import VALUE_PAYLOAD_AT
from dynacache.common.wire.requests import REQUESTS, TIMEOUT_AT, Retry, build
from dynacache.errors import DynacacheError, InvalidRequest, WrongType
from dynacache.types import Level

from ..recording.races import Race
from ..workload.late_writes import CONFIRMED, NATIVE, REDIS
from ..workload.operations import Operation
from .consensus import ConsensusClient
from .redis_clients import Dialogue, RedisClient, RedisLink
from .running import Running

_ON_ABSENT_KEYS = ("DEL", "restore")
"""These must read a quorum first. The others find a counter or a list, and can be applied at once."""


@attrs.define(eq=False, repr=False)
class RaceClient(ConsensusClient):
    """Sends only the first attempt of a call to its ``address``, and routes the retries."""

    def _attempt(self, running: Running) -> None:
        if running.call.attempts:
            running.call.address = None
        super()._attempt(running)


@attrs.define(eq=False, repr=False)
class RunningRace:
    """One race."""

    operation: Operation
    client: RaceClient
    redis_client: RedisClient
    address: tuple[str, int]
    record: Callable[[Race], None]
    _is_confirmed: bool = False

    @property
    def _key(self) -> bytes:
        return str(self.operation.arguments["name"]).encode()

    def start(self) -> None:
        """Prepare the key, and open the connection that the write will use."""
        given = self.operation.arguments
        if given["write"] in _ON_ABSENT_KEYS:
            first = build(GET, key=self._key, timeout_ms=0)
        else:
            first = NATIVE["push" if given["write"] == "push" else "increment"](self._key)
        self.client.carry(self._call(first, address=self.address), lambda _: None)
        self.client.heap.after(given["send_after_s"], self._write)

    def _write(self) -> None:
        given = self.operation.arguments
        self.client.heap.after(given["read_after_s"], self._read)
        if given["write"] in REDIS:
            self.redis_client.start(self._command, given["node"])
        else:
            self.client.carry(self._call(NATIVE[given["write"]](self._key), address=self.address), self._overwrite)

    def _command(self, link: RedisLink) -> Dialogue:
        given = self.operation.arguments
        link.database = 0
        *_, answer = yield [["SELECT", "0"], [given["write"], given["name"], *REDIS[given["write"]]]]
        self._overwrite(answer.reply)

    def _overwrite(self, outcome: object) -> None:
        assert not isinstance(outcome, InvalidRequest), f"{self.operation} is malformed: {outcome}"
        operation_id = self._key + CONFIRMED
        message = build(SET, key=self._key, payload_flags=PAYLOAD_RAW, payload=CONFIRMED, operation_id=operation_id)
        self.client.carry(self._call(message, spread=1), self._overwritten)

    def _overwritten(self, outcome: object) -> None:
        self._is_confirmed = not isinstance(outcome, DynacacheError)

    def _read(self) -> None:
        if self._is_confirmed:
            self.client.carry(self._call(build(GET, key=self._key, level=Level.ALL.value, timeout_ms=0)), self._finish)

    def _finish(self, outcome: Any) -> None:
        found: bytes | str | None
        if isinstance(outcome, WrongType):
            found = str(outcome)
        elif isinstance(outcome, DynacacheError):
            return
        else:
            found = outcome[VALUE_PAYLOAD_AT] if outcome[0] == VALUE else None
        given = self.operation.arguments
        self.client.recorder.coverage[f"late {given['write']}"] += 1
        self.record(Race(self._key, given["write"], given["node"], found))

    def _call(self, message: list[Any], **routing: Any) -> Call[Any]:
        row = REQUESTS[message[0]]
        is_repeatable = row.retry is not Retry.NEVER
        return Call(
            message, TIMEOUT_AT[row.kind], self._key, lambda reply, *_: reply, is_repeatable, row.writes, **routing
        )
