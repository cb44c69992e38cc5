"""Builds the history of a key with a TTL."""

import msgpack

from dynacache.common.versioning.attachments import attach_sliding_ttl
from dynacache.core.versioning.records import packed
from sim.checkers.i03_ttls import check
from sim.options import Options
from sim.recording.evidence import CatalogueEvent
from sim.recording.history import OperationKind
from tests.sim.story import KEY, Story


class Lived(Story):
    """A story whose settings may change."""

    def __init__(self) -> None:
        super().__init__(Options(sliding_share=0.5))
        self.catalogue: list[CatalogueEvent] = []

    def configure(self, node: str, **settings: int) -> None:
        """Let a node take settings of the default namespace."""
        value = msgpack.packb(settings)
        incarnation = self.issuers[node].incarnation
        self.catalogue.append(CatalogueEvent(self.step(), self.now_s, node, incarnation, b"N", self.sequence, value))

    def slide(self, node: str, ttl_ms: int) -> None:
        """Let a node mint a sliding value, written by a client."""
        flags, payload = attach_sliding_ttl(packed.RAW | packed.SLIDING, b"v", ttl_ms)
        self.ticks += 1
        now_ms = self.now_ms() + 10
        time = (now_ms << 16) + self.ticks
        record, _ = packed.write(None, self.issuers[node], time, now_ms + ttl_ms, flags, payload, now_ms, None)
        begun = self.step() - 1
        self.now_s -= 0.01
        self.put(node, record)
        self.call(OperationKind.SET, begun=begun, value=b"v", ttl_s=ttl_ms / 1000)

    def renew(self, node: str, ttl_ms: int) -> None:
        """Let a node give its value so long to live from now."""
        self.put(node, packed.touch(self.held[node, KEY], self.now_ms() + 10 + ttl_ms))

    def texts(self) -> list[str]:
        """Judge it."""
        return [violation.text for violation in check(self.evidence(catalogue=tuple(self.catalogue)))]
