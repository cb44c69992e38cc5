"""Finds out within about a second whether a peer is silent or slow, and whether this node is isolated.

Each link is checked every few seconds, or in a large cluster, one link to each machine. Once a check or a request is
late, its peer is pinged in rounds of a tenth of a second, and the other peers once a second.
A peer answers pings between the slices of a long request, so being busy does not make it silent.

Pings name the peers that are late, and so do those of clients. The next owner then checks for itself, and does not
forward a request to the node that the sender has just avoided.

``runtime.peer_health`` says what each verdict means. A silent or slow peer is also marked as lagging, because writes
stop waiting for it.
"""

import math
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Final

import attrs

from dynacache.common.placement.identity import zone_of
from dynacache.common.wire.peers import Clock, Clocked
from dynacache.common.wire.rows import build
from dynacache.core.events import ConnectionId
from dynacache.core.node.peers.members import Members
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.machines import MachineId, Machines
from dynacache.core.runtime.peer_health import ROUND_S
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

_PING: Final = build(Clock, number=0)
"""Every release answers a request for its time, and no measurement has the number 0."""
_CHECK_AFTER_S: Final = 2.2
"""A link is checked if no ping was answered for this long. Among three machines, the clock requests are enough."""
_CHECK_TIMEOUT_S: Final = 0.3
_SURVEY_ROUNDS: Final = 10
"""How often every peer is pinged."""
_FIRST_SURVEY_ROUND: Final = 2
_MANY_PEERS: Final = 16
"""With more peers, pings between all of them could be the load that keeps their answers late."""
_HISTORY_ROUNDS: Final = 20
"""A suspect is cleared after this many rounds without a late ping."""
_SLOW_ROUNDS: Final = 5
_SLOW_PINGS: Final = 2
"""A peer is slow if its history has that many late rounds, from this many different pings."""
_OWN_LAGS: Final = 4
"""A ping is late only if it has taken this many times as long as this node has kept its own work waiting.

Avoiding a peer moves its load to the others, and makes it read quorums. Among saturated nodes, that would never end.
"""
_DISTANCE_ALLOWANCE: Final = 1.5
"""This multiple of the quickest round trip to another zone is no delay, or a distant one would always be slow."""
_FALSE_ALARM_MEMORY_S: Final = 2.0
_LATENCY_STEP_MS: Final = 1.5
"""One answer that takes a round raises a peer's mean latency by this much."""


@attrs.define(eq=False)
class _Suspect:
    suspected_s: float
    """When there was last a reason to suspect it."""
    lateness: deque[bool] = attrs.field(factory=lambda: deque(maxlen=_HISTORY_ROUNDS))
    """For each recent round, whether a ping was late."""
    is_notified: bool = False
    """It has been marked as lagging for being slow."""

    def has_stayed_prompt(self) -> bool:
        return self.lateness.count(False) == _HISTORY_ROUNDS

    def is_false_alarm(self, link: Link) -> bool:
        """Return whether the peer has answered since it was last suspected, and was never late."""
        was_late = self.is_notified or any(self.lateness)
        return link.answered_s > self.suspected_s and not was_late

    def is_often_late(self) -> bool:
        late_answers = sum(1 for before, after in pairwise(self.lateness) if before and not after)
        return late_answers >= _SLOW_PINGS and sum(self.lateness) >= _SLOW_ROUNDS


@attrs.define(eq=False)
class _Path:
    """Links of which one stands for all."""

    links: list[Link] = attrs.field(factory=list)
    quiet_since_s: float = -math.inf
    """When one of them last answered or was checked. It is brought up to date only when a check seems due."""


@attrs.define(eq=False)
class PeerWatch:
    """Reports the results of pings to each ``PeerHealth``, and maintains ``Links.is_isolated``."""

    turn: Turn
    cluster: ClusterView
    members: Members
    mark_lagging: Callable[[NodeId], None]
    _suspects: dict[Link, _Suspect] = attrs.field(factory=dict)
    _latencies_ms: dict[Link, float] = attrs.field(factory=dict)
    _pinged: dict[ConnectionId, float] = attrs.field(factory=dict)
    """The connections with an unanswered ping, and when it was sent."""
    _rounds: int = 0
    _false_alarm_s: float = -math.inf
    """When one answer last cleared a suspect."""
    _checked_s: dict[Link, float] = attrs.field(factory=dict)
    _paths: list[_Path] = attrs.field(factory=list)
    _paths_built_from: tuple[list[Link], Machines] | None = None

    def handle_reply(self, peer: NodeId) -> None:
        """Note the answer to a ping."""
        link = self.cluster.links.link(peer)
        self._pinged.pop(link.connection, None)
        link.answered_s = self.turn.now_s
        link.health.answered()

    def reported_lag_ms(self) -> int:
        """Return the lag that the answer to a ping reports."""
        return round(1000 * self.cluster.links.loop_lags.longest_s(self.turn.now_s))

    def measure_distance(self, connection: ConnectionId, reply: Clocked) -> None:
        """Time the answer to a ping or a clock request."""
        links = self.cluster.links
        link = links.by_connection.get(connection)
        if link is not None and link.connection == connection:
            now_s = self.turn.now_s
            peer_lag_s = max(0, reply.lag_ms) / 1000
            link.distance.answered(now_s, reply.number, peer_lag_s + links.loop_lags.longest_s(now_s))

    def tick(self) -> None:
        """Look for late answers and closed connections, at no cost to the requests themselves."""
        connected = self._connected()
        for link in connected:
            was_late = link.latency_ms > self._latencies_ms.get(link, link.latency_ms) + _LATENCY_STEP_MS
            self._latencies_ms[link] = link.latency_ms
            if was_late or link.health.is_late:
                self.suspect(link)
        self._check_quiet_links(connected)
        self._update_isolation(connected)

    def _check_quiet_links(self, connected: list[Link]) -> None:
        """Ping the peers that have been quiet. A broken link closes no connection, and gossip goes around it."""
        now_s = self.turn.now_s
        quiet = []
        for path in self._paths_of(connected):
            if now_s - path.quiet_since_s < _CHECK_AFTER_S:
                continue
            path.quiet_since_s = max(map(self._quiet_since_s, path.links))
            if now_s - path.quiet_since_s >= _CHECK_AFTER_S:
                quiet.append(min(path.links, key=self._quiet_since_s))
        if quiet:
            self._checked_s |= dict.fromkeys(quiet, now_s)
            for link in quiet:
                self.turn.effects.send(link.connection, _PING)
                link.distance.asked(self.turn.now_s)
            self.turn.call_at(now_s + _CHECK_TIMEOUT_S, partial(self._suspect_unanswered, quiet, now_s))

    def _paths_of(self, connected: list[Link]) -> list[_Path]:
        """Return a path for each link, or in a large cluster, for each machine."""
        machines = self.cluster.routes.machines
        if self._paths_built_from != (connected, machines):
            self._paths_built_from = (connected, machines)
            is_small = len(connected) <= _MANY_PEERS
            paths: dict[MachineId, _Path] = {}
            for link in connected:
                target = link.node_id if is_small else machines.of(link.node_id)
                paths.setdefault(target, _Path()).links.append(link)
            self._paths = list(paths.values())
        return self._paths

    def _quiet_since_s(self, link: Link) -> float:
        return max(link.answered_s, self._checked_s.get(link, 0.0), link.connected_at_s)

    def _suspect_unanswered(self, links: list[Link], pinged_s: float) -> None:
        for link in links:
            if link.answered_s < pinged_s:
                link.doubt(pinged_s)
                self.suspect(link)

    def _connected(self) -> list[Link]:
        return [link for link in self.cluster.links.by_node.values() if link.connection and not link.down]

    def suspect(self, link: Link) -> None:
        """Ping a peer until it has been prompt for a while."""
        if link in self._suspects:
            self._suspects[link].suspected_s = self.turn.now_s
            return
        if not link.connection or link.down:
            return
        if not self._suspects:
            self._rounds = 0
            connected = self._connected()
            self._ping(connected if len(connected) <= _MANY_PEERS else [link])
            self.turn.call_at(self.turn.now_s + ROUND_S, self._run_round)
        self._suspects[link] = _Suspect(self.turn.now_s)

    def _ping(self, links: list[Link]) -> None:
        late = [link.node_id for link in self._worth_reporting()]
        ping = build(Clock, number=0, late_peers=late) if late else _PING
        for link in links:
            self._pinged.setdefault(link.connection, self.turn.now_s)
            self.turn.effects.send(link.connection, ping)
            link.distance.asked(self.turn.now_s)

    def _worth_reporting(self) -> list[Link]:
        """Return the quiet suspects. After a false alarm, leave out those whose delay this node's own lag explains."""
        quiet = [link for link in self._suspects if link.health.quiet_s]
        if self.turn.now_s >= self._false_alarm_s + _FALSE_ALARM_MEMORY_S:
            return quiet
        return [link for link in quiet if link.connection in self._pinged and self._is_late(link)]

    def _run_round(self) -> None:
        connected = self._connected()
        for closed in self._pinged.keys() - {link.connection for link in connected}:
            del self._pinged[closed]
        for link in connected:
            if link.connection in self._pinged:
                self.suspect(link)
        few_are_late = self._few_are_late(connected)
        saves_pings = self._must_save_pings(connected)
        for link, suspect in list(self._suspects.items()):
            is_false_alarm = saves_pings and suspect.is_false_alarm(link)
            if is_false_alarm:
                self._false_alarm_s = self.turn.now_s
            is_cleared = is_false_alarm or suspect.has_stayed_prompt()
            if link.connection and not link.down and not is_cleared:
                self._assess(link, suspect, few_are_late=few_are_late)
            else:
                del self._suspects[link]
                self._set_slow(link, False)
                self.members.topology_changed |= suspect.is_notified  # silence may have ended its slowness
        self._update_isolation(connected)
        self.cluster.routes.refresh()
        if self._suspects:
            self._rounds += 1
            self._ping(self._due(connected, few_are_late=few_are_late))
            self.turn.call_at(self.turn.now_s + ROUND_S, self._run_round)

    def _must_save_pings(self, connected: list[Link]) -> bool:
        """Return whether this node is short of CPU in a large cluster, so that one answer has to clear a suspect.

        Nodes that share a saturated CPU soon suspect each other. A ping to each in every round would keep it saturated.
        """
        return len(connected) > _MANY_PEERS and self.cluster.links.loop_lags.longest_s(self.turn.now_s) > 0

    def _due(self, connected: list[Link], *, few_are_late: bool) -> list[Link]:
        """Return the peers to ping in this round.

        A large cluster is surveyed only while a suspect stays quiet. While most of it is late, no peer can stand out as
        slow, so those that do answer are pinged only once a second.
        """
        is_small = len(connected) <= _MANY_PEERS
        answered = [link for link in self._suspects if link.connection not in self._pinged]
        if self._rounds % _SURVEY_ROUNDS == _FIRST_SURVEY_ROUND:
            is_any_quiet = any(link.health.quiet_s > ROUND_S for link in self._worth_reporting())
            return connected if is_small or is_any_quiet else answered
        return answered if is_small or few_are_late else [link for link in answered if link.health.is_late]

    def _few_are_late(self, connected: list[Link]) -> bool:
        """Return False if most other machines answer late, because the cause is then probably on this one."""
        witnesses = {link.node_id for link in connected if self.cluster.is_witness(link.node_id)}
        late = {link.node_id for link, suspect in self._suspects.items() if any(suspect.lateness)}
        machines = self.cluster.routes.machines
        return 2 * machines.count(late & witnesses) <= machines.count(witnesses)

    def _assess(self, link: Link, suspect: _Suspect, *, few_are_late: bool) -> None:
        health = link.health
        is_unanswered = link.connection in self._pinged
        suspect.lateness.append(is_unanswered and self._is_late(link))
        if is_unanswered:
            link.doubt(self._pinged[link.connection])
            was_answering = health.answers
            health.missed_round()
            if was_answering and not health.answers:
                self.turn.note("peer.silent", "warning", peer=link.node_id)

        if suspect.is_notified and not is_unanswered:  # so it knows that it lags before any write skips it
            self._set_slow(link, True)
        suspect.is_notified |= few_are_late and suspect.is_often_late()
        if suspect.is_notified or not health.answers:
            self.mark_lagging(link.node_id)

    def _is_late(self, link: Link) -> bool:
        now_s = self.turn.now_s
        waited_s = now_s - self._pinged[link.connection]
        delay_s = waited_s - self._allowance_s(link)
        return not link.health.answers or delay_s >= _OWN_LAGS * self.cluster.links.loop_lags.longest_s(now_s)

    def _allowance_s(self, link: Link) -> float:
        """Within a zone, a delay that a link has always had is a fault, and not distance."""
        table = self.members.table
        is_in_zone = zone_of(table, link.node_id) == zone_of(table, self.cluster.node_id)
        return 0.0 if is_in_zone else _DISTANCE_ALLOWANCE * link.distance.quickest_s

    def _set_slow(self, link: Link, is_slow: bool) -> None:
        before = link.health.state
        link.health.set_slow(is_slow)
        if link.health.state is not before:
            self.mark_lagging(link.node_id)
            self.members.topology_changed = True
            if is_slow:
                self.turn.note("peer.slow", "warning", peer=link.node_id)

    def _update_isolation(self, connected: list[Link]) -> None:
        links = self.cluster.links
        ring = self.members.table.voters
        reached = {link.node_id for link in connected if link.health.answers}
        reached.add(self.cluster.node_id)
        unreached = [node for node in ring if node not in reached]
        count = len(ring) - sum(not links.is_awaited(node, self.turn.now_s) for node in unreached)
        is_isolated = 2 * count < len(ring)
        if is_isolated == links.is_isolated:
            return
        links.is_isolated = is_isolated
        self.members.topology_changed = True
        if is_isolated:
            stopped = sum(self.members.liveness(node) == "stopped" for node in unreached)
            is_expected = self.turn.state.is_ending or 2 * (count + stopped) >= len(ring)
            self.turn.note("node.isolated", "info" if is_expected else "warning", reached=count, members=len(ring))
        else:
            self.turn.note("node.reconnected", "info", reached=count, members=len(ring))
