"""One run: fill a cluster of the previous release, upgrade and restart it under load, then apply rounds of faults."""

import contextlib
import itertools
import math
import signal
from random import Random

import attrs

import dynacache
from tests.soak import faults
from tests.soak.clients import (
    CACHE,
    COLOCATED,
    KEPT,
    NATIVE_PORT,
    SLOTS,
    ClusterClient,
    HttpClient,
    NearClient,
    PythonClient,
    RedisClient,
    TrackingClient,
)
from tests.soak.cluster import MACHINES, SoakFailed
from tests.soak.history import AVOIDED_S, Fault, History
from tests.soak.load import Load
from tests.soak.rolling_restart import RollingRestart, fill_ghost_tables
from tests.soak.workloads.counters import RENEWED_TTL_S, Counters, RateLimits
from tests.soak.workloads.leaderboards import Leaderboards
from tests.soak.workloads.queues import Queues
from tests.soak.workloads.values import Values

_CLIENTS = (PythonClient, RedisClient, HttpClient)
_SETTINGS = {
    KEPT: {"eviction": "noeviction", "memory_share": 0.2},
    COLOCATED: {"eviction": "noeviction", "memory_share": 0.05, "colocated": True},
}
_SLOTS_SETTINGS = {"eviction": "noeviction", "memory_share": 0.05, "slots": True}
_CACHE_SIZES = (*[20] * 4, *[300] * 6, *[3_000] * 6, *[20_000] * 3, 200_000)
_CALM_S = AVOIDED_S + 8
"""A break between faults. The strictest checks apply only to a calm cluster."""
_LONGEST_FAULT_S = 30
_SECOND_ROLL_FROM_S = 300
"""A shorter run has only the rolling restart of its upgrade."""


class Soak:
    def __init__(self, cluster, seed, say):
        self.cluster = cluster
        self.history = History()
        self.load = Load(cluster.endpoint, self.history, Random(f"load {seed}"))
        self.cache = Values("page", CACHE, groups=6000, sizes=_CACHE_SIZES, zipf_exponent=0.9, write_share=0.1)
        self.profiles = Values("profile", KEPT, groups=120, sizes=(10, 100, 1_000), zipf_exponent=0, write_share=0.3)
        # A tracking client hears of an expiry up to two seconds late, so these have no TTL.
        self.settings = Values(
            "setting", KEPT, groups=4, sizes=(10,), zipf_exponent=0, write_share=0.15, ttls=(None,), prefix_share=0.15
        )
        self.plan = [
            # Workload, users for each kind of client, and steps per second for each user.
            (self.cache, 2, 6),
            (self.profiles, 4, 6),
            (self.settings, 1, 2),
            (Counters("total", 8), 1, 5),
            (Counters("renewed", 8, RENEWED_TTL_S, renew=True), 5, 2),
            (RateLimits("rate", 8), 1, 5),
            (Leaderboards("board", 6), 1, 5),
            (Queues("plain", KEPT, 4, reliable=False), 1, 5),
            (Queues("reliable", KEPT, 4, reliable=True), 1, 4),
            (Queues("tasks", COLOCATED, 2, reliable=True), 1, 2),
        ]
        self.upgraded_plan = [
            # These begin after the upgrade. Release 0.16.0 can move a job between partitions twice in a restart.
            (Queues("spread", KEPT, 2, reliable=True, has_hash_tag=False), 2, 6),
        ]
        self.cluster_plan = [
            # These too, with the Python client and redis-py in cluster mode.
            (Values("cart", SLOTS, groups=24, sizes=(10, 1_000), zipf_exponent=0, write_share=0.3), 1, 6),
            (Counters("visits", 8, namespace=SLOTS), 1, 4),
            (Queues("mails", SLOTS, 4, reliable=False), 1, 3),
            (Queues("orders", SLOTS, 4, reliable=True), 1, 2),
        ]
        self._random = Random(f"faults {seed}")
        self._say = say
        cluster.watchers.append(self._watch_users)

    @property
    def workloads(self):
        return [workload for workload, _, _ in (*self.plan, *self.upgraded_plan, *self.cluster_plan)]

    def _watch_users(self):
        if self.load.crashes:
            raise SoakFailed(f"a client raised {self.load.crashes[0]}")

    def run(self, previous_release, seconds):
        """The load lasts `seconds`, or as long as the rolling restarts and the faults of every run take."""
        self._set_up(previous_release)
        end = self.history.now() + seconds
        try:
            self._start_load()
            self._roll(faults.UPGRADE)
            self.cluster.start_counting_sets()  # the share of direct sets is that of this release
            self._start_users(self.upgraded_plan)
            self._start_cluster_load()
            if seconds >= _SECOND_ROLL_FROM_S:
                self._roll(faults.RESTART)
                self._inject(faults.QUICK_RESTARTS, self._random.choice(MACHINES))
            self._inject_faults(end)
            self.cluster.wait(end - self.history.now())
        finally:
            self.load.stop()
        self._await_recovery()
        self._read_last()
        self.cluster.wait_until(self.cluster.only_patrols, "nothing is in doubt, and only the patrol runs")
        self._say(
            f"{self.history.now():9.3f}  the last reads are done, and the stores are {self.cluster.fullness():.0%} full"
        )
        for machine in MACHINES:
            self.cluster.stop(machine, signal.SIGTERM)

    def _set_up(self, previous_release):
        cluster = self.cluster
        cluster.prepare()
        for machine in MACHINES:
            cluster.start(machine, previous_release)
        cluster.wait_until(cluster.is_whole, "the cluster forms")
        cluster.start_balancer()
        for namespace, settings in _SETTINGS.items():
            self._configure(namespace, settings)
        for workload, _, _ in self.plan:
            with contextlib.closing(self.load.user(workload, PythonClient)) as user:
                for number, _ in enumerate(workload.first_writes(user), 1):
                    if workload is self.cache and number % 200 == 0 and cluster.is_full():
                        break
        cluster.wait_until(cluster.is_full, "every worker evicts")
        fill_ghost_tables(cluster)
        self._say(f"{self.history.now():9.3f}  the nodes run the previous release, and are full")

    def _configure(self, namespace, settings):
        address = f"{self.cluster.lab.address(MACHINES[0])}:{NATIVE_PORT}"
        with dynacache.Client(address, secret=self.cluster.endpoint.secret, timeout=60) as admin:
            admin.namespace(namespace).configure(settings, level="all")

    def _start_users(self, plan):
        for (workload, users, rate), kind in itertools.product(plan, _CLIENTS):
            # Only Redis clients take jobs from a reliable queue, for two kinds of client that push.
            takes_jobs = getattr(workload, "reliable", False) and kind is RedisClient
            for _ in range(2 * users if takes_jobs else users):
                self.load.start(workload, kind, rate)

    def _start_load(self):
        self._start_users(self.plan)
        for kind, rate in ((PythonClient, 1), (RedisClient, 8), (HttpClient, 8)):
            self.load.start(self.cache, kind, rate, calls_per_connection=1)
        remote = self.cluster.lab.namespace("remote")
        for _ in range(2):
            self.load.start(self.profiles, PythonClient, 5, remote, calls_per_connection=math.inf)
            self.load.start(self.settings, TrackingClient, 4)
            self.load.start(self.settings, NearClient, 4)
        self._await_success()

    def _start_cluster_load(self):
        def is_configured():
            # The nodes refuse the layout until they have agreed on the new protocol version.
            with contextlib.suppress(dynacache.DynacacheError):
                self._configure(SLOTS, _SLOTS_SETTINGS)
                return True
            return False

        self.cluster.wait_until(is_configured, "a namespace has the slots layout")
        for workload, users, rate in self.cluster_plan:
            for _ in range(users):
                self.load.start(workload, PythonClient, rate)
                self.load.start(workload, ClusterClient, rate, calls_per_connection=math.inf)
        self._await_success()

    def _roll(self, kind):
        """Restart the machines in turn, as the manual says."""
        rolling = RollingRestart(f"rolling {kind.name}")
        for machine in self._random.sample(MACHINES, len(MACHINES)):
            self._inject(attrs.evolve(kind, cause=rolling.restart), machine)
        self._await_recovery()
        summary = rolling.check(self.cluster)
        self._say(f"{self.history.now():9.3f}  {summary}")

    def _inject_faults(self, end):
        """Go through all kinds in rounds while there is time. Those of every run come first, however late it is."""
        machine = None
        for round_number in itertools.count():
            kinds = self._random.sample(faults.KINDS, len(faults.KINDS))
            if not round_number:
                kinds.sort(key=lambda kind: not kind.is_in_every_run)
            for kind in kinds:
                machine = self._random.choice([other for other in MACHINES if other != machine])
                calm_s = _CALM_S if kind.follows_calm or (round_number and self._random.random() < 0.2) else 0
                is_required = kind.is_in_every_run and not round_number
                if not is_required and self.history.now() + calm_s + _LONGEST_FAULT_S > end:
                    return
                if calm_s:
                    self._take_break()
                self._inject(kind, machine)

    def _take_break(self):
        """Drains happen here, where no earlier fault excuses their results."""
        end = self.history.now() + _CALM_S
        self.cluster.wait(AVOIDED_S)
        self._inject(faults.DRAIN, self._random.choice(MACHINES))
        self.cluster.wait(end - self.history.now())

    def _inject(self, kind, machine):
        fault = Fault(
            kind.name,
            machine,
            self.history.now(),
            lone_levels=kind.lone_levels,
            is_graceful=kind.is_graceful,
            is_calm=kind.is_calm,
        )
        self.history.faults.append(fault)
        figures = kind.cause(self.cluster, machine, self._random)
        self.cluster.wait_until(self.cluster.is_whole, f"the cluster recovers from the {kind.name} of {machine}")
        fault.ended = self.history.now()
        self._say(f"{fault}: {figures}" if figures else fault)
        if not kind.is_planned:
            self._await_recovery()
        self._await_success()

    def _await_recovery(self):
        self.cluster.wait_until(self.cluster.has_delivered_hints, "all hints are delivered")
        self.cluster.wait_until(self.cluster.is_whole, "the cluster is whole")

    def _await_success(self):
        now = self.history.now()
        self.cluster.wait_until(lambda: self.load.all_succeeded_since(now), "every client has made a successful call")

    def _read_last(self):
        for workload in self.workloads:
            with contextlib.closing(self.load.user(workload, PythonClient)) as user:
                for read in workload.final_reads(user):
                    self.cluster.wait_until(lambda read=read: read().acknowledged, "a final read succeeds")
