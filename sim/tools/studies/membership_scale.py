"""Measures SWIM membership at ten, a hundred and a thousand nodes.

A run (``Life``) depends only on its size and seed. A tenth of the nodes join a settled cluster within a second
through three seeds (all of them, up to ``COLD_LIMIT`` nodes). Then follow 30 quiet seconds; 45 with one node in
fifty crashing within the first ten; and 45 with one node in ten slow and 1% datagram loss. A slow node is blocked
repeatedly for 0.25 to 4 s, at intervals of 1 to 4 s. ``combine`` adds up several runs, because a small cluster has
too few crashes for a percentile.

Detection is timed from the crash to the first SUSPECT, the first DEAD, and DEAD in every view. A false death or
suspicion is counted for each view and each occurrence. An event is a crash, or one blocking of a slow node.

``PLAIN`` is the protocol without Lifeguard and last calls: no local health, and a fixed suspicion timeout.
"""

import math
from collections.abc import Callable, Sequence

import attrs

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.state import Address, Liveness, Member

from ...scenario.draws import Stream
from .gossip_world import GossipNode, GossipWorld, Traffic

COLD_LIMIT = 200
QUIET_S = 30.0
CRASH_S = 45.0
SLOW_S = 45.0
PLAIN = MembershipConfig(health_limit=1, suspicion_maximum_factor=1.0, suspicion_confirmations=0, last_calls_limit=0)
_CRASHES_WITHIN_S = 10.0
_NODES_PER_CRASH = 50
_JOIN_LIMIT_S = 90.0
_SEEDS = 3
_SLOW_SHARE = 0.1
_LOSS = 0.01
_BLOCKED_S = (0.25, 4.0)
_FREE_S = (1.0, 4.0)


@attrs.frozen
class Load:
    """What one node sends per second. Datagram sizes exclude the 28 bytes of IP and UDP headers."""

    datagrams: float
    datagram_bytes: float
    gossip: float
    """Datagrams with only rumors. The others are probes and answers, which may also carry some."""
    rumour_bytes: float
    exchanges: float
    exchange_bytes: float

    @classmethod
    def of(cls, traffic: Traffic, nodes: int, seconds: float) -> "Load":
        """Share traffic among nodes and seconds."""
        each = nodes * seconds
        return cls(
            datagrams=traffic.datagrams / each,
            datagram_bytes=traffic.datagram_bytes / each,
            gossip=traffic.gossip / each,
            rumour_bytes=traffic.rumour_bytes / each,
            exchanges=traffic.exchanges / each,
            exchange_bytes=traffic.exchange_bytes / each,
        )

    @property
    def probes(self) -> float:
        """Datagrams that are probes and answers."""
        return self.datagrams - self.gossip

    @property
    def probe_bytes(self) -> float:
        """Their bytes, without piggybacked rumors."""
        return self.datagram_bytes - self.rumour_bytes


@attrs.frozen
class Life:
    """The results of one run. Times are virtual seconds."""

    nodes: int
    seed: int
    joined: int
    """Nodes that joined."""
    join_s: float
    """From the start of the last one until every view was complete; infinity if it was not in time."""
    crashes: int
    suspected_s: tuple[float, ...]
    """For each crash that somebody suspected."""
    dead_s: tuple[float, ...]
    """For each crash that some node declared DEAD."""
    buried_s: tuple[float, ...]
    """For each crash that every node declared DEAD."""
    quiet: Load
    crashing: Load
    slow: Load
    slow_nodes: int
    holdups: int
    """How often a slow node was blocked."""
    false_suspicions_healthy: int
    false_suspicions_slow: int
    false_deaths_healthy: int
    """Views that declared a healthy node DEAD."""
    false_deaths_slow: int
    false_deaths_fair: int
    """The same before anything was slow or lost."""
    virtual_s: float
    events: int


@attrs.frozen
class Summary:
    """Several runs with one cluster size."""

    nodes: int
    lives: int
    joined: int
    join_p50_s: float
    join_max_s: float
    crashes: int
    suspected_p50_s: float
    suspected_p99_s: float
    dead_p50_s: float
    dead_p99_s: float
    buried_p50_s: float
    buried_p99_s: float
    unburied: int
    quiet: Load
    crashing: Load
    slow: Load
    datagrams_per_crash: float
    """Extra datagrams per node for one crash. The next field is the same for one blocking of a slow node."""
    datagrams_per_holdup: float
    false_suspicions_healthy: int
    false_suspicions_slow: int
    false_deaths_healthy: int
    false_deaths_slow: int
    false_deaths_fair: int
    slow_node_minutes: float
    """Virtual node-minutes in the phase with slow nodes and loss."""
    virtual_s: float
    events: int


@attrs.define(eq=False)
class _Register:
    """Watches every change of every view."""

    world: GossipWorld
    crashed_at_s: dict[str, float] = attrs.field(factory=dict)
    suspected_at_s: dict[str, float] = attrs.field(factory=dict)
    dead_at_s: dict[str, float] = attrs.field(factory=dict)
    buried_in: dict[str, set[str]] = attrs.field(factory=dict)
    buried_at_s: dict[str, float] = attrs.field(factory=dict)
    slow_ids: frozenset[str] = frozenset()
    is_slow_phase: bool = False
    holdups: int = 0
    suspicions: dict[str, int] = attrs.field(factory=lambda: {"healthy": 0, "slow": 0, "fair": 0})
    deaths: dict[str, int] = attrs.field(factory=lambda: {"healthy": 0, "slow": 0, "fair": 0})

    def crash(self, node: GossipNode) -> None:
        """Crash a node, and watch for its detection."""
        name = node.swim.own.node_id
        self.crashed_at_s[name] = self.world.now_s
        self.buried_in[name] = set()
        self.world.crash(node)
        for viewers in self.buried_in.values():
            viewers.discard(name)

    def note(self, viewer: GossipNode, member: Member, previous: Liveness | None) -> None:
        """Record one change of one view."""
        if member.node_id not in self.crashed_at_s:
            self._note_running(member)
            return
        if member.state is Liveness.SUSPECT:
            self.suspected_at_s.setdefault(member.node_id, self.world.now_s)
        elif member.state is Liveness.DEAD:
            self._bury(member.node_id, viewer)

    def _bury(self, name: str, viewer: GossipNode) -> None:
        self.dead_at_s.setdefault(name, self.world.now_s)
        viewers = self.buried_in[name]
        viewers.add(viewer.swim.own.node_id)
        if len(viewers) >= len(self.world.nodes) - len(self.crashed_at_s):
            self.buried_at_s.setdefault(name, self.world.now_s)

    def _note_running(self, member: Member) -> None:
        kind = "slow" if member.node_id in self.slow_ids else "healthy" if self.is_slow_phase else "fair"
        if member.state is Liveness.SUSPECT:
            self.suspicions[kind] += 1
        elif member.state is Liveness.DEAD:
            self.deaths[kind] += 1


def repeats(nodes: int) -> int:
    """Return how many runs a cluster of this size needs for about twenty crashes."""
    return math.ceil(20 / _crash_count(nodes))


def measure(
    nodes: int, seed: int, config: MembershipConfig | None = None, tell: Callable[[str], None] = lambda _: None
) -> Life:
    """Measure one run. ``tell`` is called with each phase. Raises ValueError below 5 nodes."""
    if nodes < 5:
        raise ValueError(f"nodes: got {nodes}, expected at least 5")
    world = GossipWorld(seed, config or MembershipConfig())
    register = _Register(world)
    tell("join")
    joined, join_s = _join(world, nodes)
    world.watchers.append(register.note)
    began_s = world.now_s
    tell("quiet")
    quiet = _counted(world, QUIET_S)
    tell("crashes")
    crashes = _plan_crashes(world, register)
    crashing = _counted(world, CRASH_S)
    tell("slow nodes")
    slow_nodes = _make_slow(world, register)
    slow = _counted(world, SLOW_S)
    return Life(
        nodes=nodes,
        seed=seed,
        joined=joined,
        join_s=join_s,
        crashes=crashes,
        suspected_s=_since_crash(register, register.suspected_at_s),
        dead_s=_since_crash(register, register.dead_at_s),
        buried_s=_since_crash(register, register.buried_at_s),
        quiet=quiet,
        crashing=crashing,
        slow=slow,
        slow_nodes=slow_nodes,
        holdups=register.holdups,
        false_suspicions_healthy=register.suspicions["healthy"],
        false_suspicions_slow=register.suspicions["slow"],
        false_deaths_healthy=register.deaths["healthy"],
        false_deaths_slow=register.deaths["slow"],
        false_deaths_fair=register.deaths["fair"],
        virtual_s=world.now_s - began_s,
        events=world.events,
    )


def combine(lives: Sequence[Life]) -> Summary:
    """Return the sums and percentiles of runs. Raises ValueError unless they have exactly one size."""
    if len({life.nodes for life in lives}) != 1:
        raise ValueError(f"got lives of {sorted({life.nodes for life in lives})} nodes, expected one size")
    first = lives[0]
    suspected = [each for life in lives for each in life.suspected_s]
    dead = [each for life in lives for each in life.dead_s]
    buried = [each for life in lives for each in life.buried_s]
    joins = [life.join_s for life in lives]
    crashes = sum(life.crashes for life in lives)
    holdups = sum(life.holdups for life in lives)
    return Summary(
        nodes=first.nodes,
        lives=len(lives),
        joined=first.joined,
        join_p50_s=percentile(joins, 0.5),
        join_max_s=max(joins),
        crashes=crashes,
        suspected_p50_s=percentile(suspected, 0.5),
        suspected_p99_s=percentile(suspected, 0.99),
        dead_p50_s=percentile(dead, 0.5),
        dead_p99_s=percentile(dead, 0.99),
        buried_p50_s=percentile(buried, 0.5),
        buried_p99_s=percentile(buried, 0.99),
        unburied=crashes - len(buried),
        quiet=_mean([life.quiet for life in lives]),
        crashing=_mean([life.crashing for life in lives]),
        slow=_mean([life.slow for life in lives]),
        datagrams_per_crash=sum(_beyond_rest(life, life.crashing) for life in lives) * CRASH_S / crashes,
        datagrams_per_holdup=sum(_beyond_rest(life, life.slow) for life in lives) * SLOW_S / max(1, holdups),
        false_suspicions_healthy=sum(life.false_suspicions_healthy for life in lives),
        false_suspicions_slow=sum(life.false_suspicions_slow for life in lives),
        false_deaths_healthy=sum(life.false_deaths_healthy for life in lives),
        false_deaths_slow=sum(life.false_deaths_slow for life in lives),
        false_deaths_fair=sum(life.false_deaths_fair for life in lives),
        slow_node_minutes=sum(life.nodes - life.crashes for life in lives) * SLOW_S / 60,
        virtual_s=sum(life.virtual_s for life in lives),
        events=sum(life.events for life in lives),
    )


def percentile(values: Sequence[float], share: float) -> float:
    """Return the smallest value that at least this share of the values do not exceed; NaN for none."""
    if not values:
        return math.nan
    ordered = sorted(values)
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)]


def _join(world: GossipWorld, nodes: int) -> tuple[int, float]:
    """Let nodes join; return how many, and how long after the last start every view was complete."""
    settled = 0 if nodes <= COLD_LIMIT else nodes - nodes // 10
    world.found(settled)
    seeds: list[Address] = [(f"10.0.0.{number}", 7400) for number in range(_SEEDS)]
    world.run(1.0)
    draw = world.random("joins").random
    starts = [draw() for _ in range(nodes - settled)]
    for after_s in starts:
        world.at(world.now_s + after_s, world.start, seeds)
    world.run(max(starts))
    join_s = world.run_until(lambda: all(node.live_view == nodes for node in world.nodes), _JOIN_LIMIT_S)
    # Recent rumors are still being gossiped, which is not idle load.
    world.run_until(lambda: not world.rumors(), _JOIN_LIMIT_S, 1.0)
    return nodes - settled, join_s


def _counted(world: GossipWorld, seconds: float) -> Load:
    """Let time pass and return the load of those who run at the end."""
    before = world.counted()
    world.run(seconds)
    return Load.of(world.counted().since(before), len(world.running()), seconds)


def _beyond_rest(life: Life, load: Load) -> float:
    return load.datagrams - life.quiet.datagrams


def _plan_crashes(world: GossipWorld, register: _Register) -> int:
    """Have one node in fifty crash, none of them a seed."""
    draws = world.random("crashes")
    victims = draws.sample(world.nodes[_SEEDS:], _crash_count(len(world.nodes)))
    for victim in victims:
        world.at(world.now_s + draws.uniform(0.0, _CRASHES_WITHIN_S), register.crash, victim)
    return len(victims)


def _crash_count(nodes: int) -> int:
    return max(1, nodes // _NODES_PER_CRASH)


def _make_slow(world: GossipWorld, register: _Register) -> int:
    """From now on, make one node in ten slow and lose datagrams."""
    world.weather = attrs.evolve(world.weather, loss=_LOSS)
    running = world.running()
    chosen = world.random("slow").sample(running, max(1, round(len(running) * _SLOW_SHARE)))
    register.slow_ids = frozenset(node.swim.own.node_id for node in chosen)
    register.is_slow_phase = True
    for node in chosen:
        _hold_up(world, register, node, world.stream("slow", node.number))
    return len(chosen)


def _hold_up(world: GossipWorld, register: _Register, node: GossipNode, draws: Stream) -> None:
    """Block a node repeatedly."""

    def again() -> None:
        blocked_s = draws.uniform(*_BLOCKED_S)
        register.holdups += 1
        world.block(node, blocked_s)
        world.at(world.now_s + blocked_s + draws.uniform(*_FREE_S), again)

    world.at(world.now_s + draws.uniform(0.0, _FREE_S[1]), again)


def _since_crash(register: _Register, at_s: dict[str, float]) -> tuple[float, ...]:
    return tuple(at_s[name] - crashed_s for name, crashed_s in register.crashed_at_s.items() if name in at_s)


def _mean(loads: Sequence[Load]) -> Load:
    rows = [attrs.astuple(load) for load in loads]
    return Load(*(sum(column) / len(rows) for column in zip(*rows, strict=True)))
