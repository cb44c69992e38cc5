"""Runs the connections of ``workload.crowds``."""

import attrs

from dynacache.client.calls import Call
from dynacache.common.wire.busy import is_busy
from dynacache.common.wire.messages import INCREMENT
from dynacache.common.wire.requests import TIMEOUT_AT, build
from dynacache.errors import DynacacheError

from ..recording.crowds import CrowdWrite
from ..workload.crowds import PAUSE_S
from ..workload.operations import Operation
from .consensus import ConsensusClient
from .network import Address
from .redis_clients import Dialogue, RedisClient
from .running import Running


@attrs.define(eq=False, repr=False)
class CrowdClient(ConsensusClient):
    """Makes only one attempt at a call."""

    def _ended(self, running: Running, error: DynacacheError | None) -> None:
        running.call.error = error
        self._finish(running)


class CrowdConnection:
    """One member of a crowd, or a bystander."""

    def __init__(self, operation: Operation, client: CrowdClient, address: Address) -> None:
        self._given = given = operation.arguments
        self._names = iter(given["names"])
        self._address = address
        self._client = client
        self._redis = RedisClient(client.name, 0, [given["node"]], client.heap, client.network, client.recorder)
        self._began_s = 0.0

    def write_next(self) -> None:
        """Increment the next key, if there is one."""
        name = next(self._names, None)
        if name is None:
            return
        self._began_s = self._client.heap.now_s
        if self._given["is_redis"]:
            self._redis.start(lambda _: self._command(name))
        else:
            self._call(name.encode())

    def _command(self, name: str) -> Dialogue:
        (answer,) = yield [["INCR", name]]
        self._record(name.encode(), is_acknowledged=answer.reply == 1, was_busy=False)

    def _call(self, key: bytes) -> None:
        def ended(outcome: object) -> None:
            self._record(key, is_acknowledged=not isinstance(outcome, DynacacheError), was_busy=is_busy(call.reply))

        message = build(INCREMENT, key=key, delta=1, timeout_ms=0)
        call: Call[object] = Call(
            message, TIMEOUT_AT[INCREMENT], key, lambda reply, *_: reply, False, True, address=self._address
        )
        self._client.carry(call, ended)

    def _record(self, key: bytes, *, is_acknowledged: bool, was_busy: bool) -> None:
        heap = self._client.heap
        write = CrowdWrite(key, self._given["is_bystander"], heap.now_s - self._began_s, is_acknowledged, was_busy)
        self._client.recorder.crowd_writes.append(write)
        heap.after(PAUSE_S, self.write_next)
