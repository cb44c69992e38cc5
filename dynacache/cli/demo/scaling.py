"""``demo --scale``: a node joins after a third of the run and leaves after two thirds."""

from collections.abc import Callable

import attrs

from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.cli.harness.processes import StartFailed

OVERTIME_S = 120.0
"""How far joining and leaving may extend the run."""


@attrs.define(eq=False)
class Scaling:
    """Adds a node and removes it again, recording the time of each step in `events`."""

    cluster: LocalCluster
    say: Callable[[str], None]
    seconds: float
    events: dict[str, float]
    position: int | None = attrs.field(default=None, init=False)
    """Index of the extra node while it runs."""
    phase: str = attrs.field(default="all nodes up", init=False)

    @property
    def is_over(self) -> bool:
        """Whether the node has joined and left."""
        return "left_at_s" in self.events

    @property
    def is_leaving(self) -> bool:
        """Whether the node is expected to exit."""
        return "leave_asked_at_s" in self.events

    def step(self, elapsed: float) -> None:
        """Take the next step if it is due. Raises StartFailed if the node fails or takes too long."""
        if self.is_over:
            return
        if elapsed > self.seconds + OVERTIME_S:
            raise StartFailed(f"{self.phase}: not finished within {self.seconds + OVERTIME_S:g} s")
        if self.position is None:
            if elapsed >= self.seconds / 3:
                self._begin(elapsed)
        elif self.is_leaving:
            self._poll_leave(elapsed, self.position)
        elif "joined_at_s" in self.events:
            if elapsed >= self.seconds * 2 / 3 and self.cluster.report(self.position, "change"):
                self._ask_to_leave(elapsed, self.position)
        else:
            self._poll_join(elapsed, self.position)

    def _begin(self, elapsed: float) -> None:
        self.position = self.cluster.add()
        self.phase = "one node joining"
        self.events["started_at_s"] = round(elapsed, 3)
        self.say(f"adding node {self.cluster.addresses[self.position]}")

    def _poll_join(self, elapsed: float, position: int) -> None:
        if self.cluster.report(position, "change").get("state") == "normal":
            self.phase = "one node added"
            self.events["joined_at_s"] = round(elapsed, 3)
            self.say(f"{self.cluster.addresses[position]} has joined")

    def _ask_to_leave(self, elapsed: float, position: int) -> None:
        address = self.cluster.addresses[position]
        self.cluster.order(position, "leave", node=self.cluster.children[position].name)
        self.phase = "one node leaving"
        self.events["leave_asked_at_s"] = round(elapsed, 3)
        self.say(f"decommissioning {address}")

    def _poll_leave(self, elapsed: float, position: int) -> None:
        child = self.cluster.children[position]
        if child.running:
            return
        if child.process.returncode:
            raise StartFailed(f"{child.name} left with exit code {child.process.returncode}: {child.said()}")
        self.say(f"{self.cluster.addresses[position]} has left and exited")
        self.cluster.forget(position)
        self.position = None
        self.phase = "all nodes up"
        self.events["left_at_s"] = round(elapsed, 3)
