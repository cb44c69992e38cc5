"""The tools' access to a cluster. They run for minutes, so they wait out a node that restarts or is overloaded."""

import time
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final, TypeVar

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.blocking.client import Client
from dynacache.client.results import Reply
from dynacache.common.wire.messages import DELETE, FLAG_NO_PAYLOAD, FLAG_UNCOUNTED, GET, MISS
from dynacache.common.wire.positions import MISS_REASON_AT
from dynacache.common.wire.requests import TIMEOUT_AT, build
from dynacache.errors import DynacacheError, OutOfMemory, ReplicasFull, UnavailableError, UncertainError
from dynacache.types import Level

T = TypeVar("T")

PATIENCE_S: Final = 30.0
"""How long requests may keep failing."""
STRONG: Final = "strong"
"""The mode of namespaces whose keys are not in the replicas' stores, and are copied through the public operations."""

_PAUSE_S: Final = 0.25


def raw_call(message: list[Any], key: bytes | None, *, changes: bool = False) -> Call[Reply]:
    """Return a call whose result is its reply. Each attempt gets the whole timeout; `Cluster` repeats it."""
    return Call(message, TIMEOUT_AT[message[0]], key, lambda reply, _, __: reply, False, changes, once=True)


def is_transient(error: DynacacheError) -> bool:
    """Return whether a request may succeed when it is repeated."""
    return isinstance(error, UnavailableError | UncertainError) and not isinstance(error, OutOfMemory | ReplicasFull)


@attrs.define(eq=False)
class Cluster:
    """A client, and how long to keep trying."""

    client: Client
    patience_s: float = PATIENCE_S
    _failing_since_s: float | None = None

    def succeeded(self) -> None:
        """Note progress."""
        self._failing_since_s = None

    def failed(self, error: DynacacheError) -> None:
        """Pause before the next attempt, or raise the error if there is to be none."""
        now_s = time.monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        if not is_transient(error) or now_s - self._failing_since_s >= self.patience_s:
            raise error
        time.sleep(_PAUSE_S)

    def run(self, subjects: Sequence[T], make_call: Callable[[T], Call[Reply]]) -> list[Reply | DynacacheError]:
        """Make one request for each subject. Return the replies, and the errors that repeating would not fix."""
        results: dict[int, Reply | DynacacheError] = {}
        while todo := {index: make_call(each) for index, each in enumerate(subjects) if index not in results}:
            self.client.run(list(todo.values()))
            errors = []
            for index, call in todo.items():
                if call.error is not None and is_transient(call.error):
                    errors.append(call.error)
                else:
                    results[index] = call.error or call.result(0)
            if len(errors) < len(todo):
                self.succeeded()
            if errors:
                self.failed(errors[0])
        return [results[index] for index in range(len(subjects))]

    def miss_reasons(self, keys: Sequence[bytes]) -> list[int | None]:
        """Read qualified keys at strict quorum. Return the ``MissReason`` of each, or None if it exists."""
        level = int(Level.STRICT_QUORUM)
        flags = FLAG_NO_PAYLOAD | FLAG_UNCOUNTED
        reasons = []
        for reply in self.run(keys, lambda key: raw_call([GET, 0, key, level, 0, flags], key)):
            if isinstance(reply, DynacacheError):
                raise reply
            reasons.append(reply[MISS_REASON_AT] if reply[0] == MISS else None)
        return reasons

    def delete(self, keys: Sequence[bytes]) -> None:
        """Delete qualified keys at strict quorum."""

        def call(key: bytes) -> Call[Reply]:
            return raw_call(build(DELETE, key=key, level=int(Level.STRICT_QUORUM), timeout_ms=0), key, changes=True)

        for reply in self.run(keys, call):
            if isinstance(reply, DynacacheError):
                raise reply

    def facts(self) -> dict[str, Any]:
        """Return the report ``backup``: the cluster's identity, partitions and clock."""
        report: dict[str, Any] = self.client.report("backup")
        return report

    def namespaces(self) -> dict[str, dict[str, Any]]:
        """Return the settings of each namespace that has any, in the newest version that a member knows."""
        reports = list(self.reports("namespaces").values()) or [self.client.report("namespaces")]
        rows = sorted((row for report in reports for row in report["namespaces"]), key=lambda row: row["version"])
        newest = {row["name"]: row for row in rows}
        return {name: row["settings"] for name, row in sorted(newest.items()) if row["is_set"]}

    def failed_disks(self) -> list[str]:
        """Return the addresses of the nodes that cannot write their logs."""
        return [address for address, report in self.reports("statistics").items() if report.get("disk_failed")]

    def evictions(self) -> dict[str, int]:
        """Return how many entries each node that answers has evicted for lack of memory, by address."""
        return {
            address: report["storage_evicted"] - report["storage_unconfirmed_evicted"]
            for address, report in self.reports("statistics").items()
        }

    def strong_forgotten_ms(self) -> float:
        """Return a time after which every delete of a strong key is remembered by a majority of the acceptors."""
        reports = {report["node"]: report for report in self.reports("strong").values()}
        newest = max(reports.values(), key=lambda report: report["epoch"], default={"acceptors": ()})
        current = {node: report for node, report in reports.items() if report["epoch"] == newest["epoch"]}
        times = sorted(current.get(each["node"], {}).get("forgotten_ms", inf) for each in newest["acceptors"])
        return times[len(times) // 2] if times else inf

    def reports(self, topic: str, argument: object = None) -> dict[str, Any]:
        """Return a report of each node that answers, by address."""
        addresses = map(str, self.client.pool.nodes())
        calls = {each: self.client.requests.report(topic, argument, address=each) for each in addresses}
        for call in calls.values():
            call.once = True
        self.client.run(list(calls.values()))
        return {address: call.result(0) for address, call in calls.items() if call.error is None}
