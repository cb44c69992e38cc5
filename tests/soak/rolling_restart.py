"""Counters and queues in the namespace that evicts, through a rolling restart of full nodes.

The usual load keeps these in `noeviction` namespaces, because eviction would excuse their loss. Those here are too new
and too busy to be evicted. Some are created while each machine is away, and all are updated while each later one is.
"""

import contextlib
import itertools
import signal

import attrs

import dynacache
from tests.soak.clients import NATIVE_PORT
from tests.soak.cluster import MACHINES, SoakFailed

_KEYS_PER_MACHINE = 40
_FILLER_KEYS_PER_CALL = 500
_FILLER_CALLS = 10
_UNSAVED_KEYS = 500


def fill_ghost_tables(cluster):
    """Write small values that are never read, until the nodes must forget what they have evicted."""
    with _client(cluster, MACHINES[0]) as cache:
        keys = (f"filler:{number}" for number in itertools.count())

        def write_more():
            for _ in range(_FILLER_CALLS):
                with contextlib.suppress(dynacache.DynacacheError):
                    cache.set_many(dict.fromkeys(itertools.islice(keys, _FILLER_KEYS_PER_CALL), bytes(1_000)))
            return cluster.has_full_ghost_tables()

        cluster.wait_until(write_more, "the tables of ghosts are full")


@attrs.define
class Updates:
    """Those of one key. Each is a power of two, so that a counter shows which of them it has."""

    sent: list[int] = attrs.field(factory=list)
    acknowledged: list[int] = attrs.field(factory=list)

    def make(self, write):
        self.sent.append(1 << len(self.sent))
        with contextlib.suppress(dynacache.DynacacheError):
            write(self.sent[-1])
            self.acknowledged.append(self.sent[-1])

    def problem(self, found):
        """Check the updates that a key has at the end."""
        if lost := [each for each in self.acknowledged if each not in found]:
            return f"lost the acknowledged updates {lost}"
        return None if sorted(found) == [each for each in self.sent if each in found] else f"has the updates {found}"


def updates_in(count):
    return [1 << bit for bit in range(count.bit_length()) if count >> bit & 1]


class RollingRestart:
    def __init__(self, name):
        self._name = name
        self._counters = {}
        self._queues = {}

    def restart(self, cluster, machine, random):
        """Restart one machine with the current code."""
        cluster.stop(machine, signal.SIGTERM)
        for number in range(_KEYS_PER_MACHINE):
            self._counters[f"{self._name}:count:{machine}:{number}"] = Updates()
            self._queues[f"{self._name}:queue:{machine}:{number}"] = Updates()
        with _client(cluster, next(other for other in MACHINES if other != machine)) as cache:
            for key, updates in self._counters.items():
                updates.make(lambda amount, key=key: cache.increment(key, amount))
            for key, updates in self._queues.items():
                updates.make(cache.list(key).push_right)
            self._use(cache)
        cluster.start(machine)

    def _use(self, cache):
        """Keep the keys from being evicted. The machine that has missed their updates is away, so this repairs none."""
        with contextlib.suppress(dynacache.DynacacheError):
            for _ in range(2):
                cache.get_many(self._counters, level="quorum")
                for key in self._queues:
                    cache.list(key).range(level="quorum")

    def check(self, cluster):
        try:
            with _client(cluster, MACHINES[0]) as cache:
                found = {key: updates_in(cache.get(key, level="all") or 0) for key in self._counters}
                found |= {key: cache.list(key).range(level="all") for key in self._queues}
        except dynacache.DynacacheError as error:
            cluster.watch()
            raise SoakFailed(f"a read after the {self._name} failed: {error!r}") from error
        expected = self._counters | self._queues
        problems = [f"{key} {problem}" for key in found if (problem := expected[key].problem(found[key]))]
        if problems:
            raise SoakFailed(f"{len(problems)} of {len(found)} counters and queues are wrong: {problems[0]}")
        count = sum(len(each.acknowledged) for each in expected.values())
        return f"the {self._name} has kept {count} updates of {len(found)} counters and queues"


def _client(cluster, machine):
    address = f"{cluster.lab.address(machine)}:{NATIVE_PORT}"
    return dynacache.Client(address, secret=cluster.endpoint.secret, timeout=60)


def restart_quickly(cluster, machine, random):
    """Stop each machine as soon as the one before it has been started, with keys that no disk stores."""
    values = {f"key:{number}": number for number in range(_UNSAVED_KEYS)}
    with _client(cluster, machine) as cache:
        unsaved = cache.namespace("unsaved")
        unsaved.configure({"persistent": False, "eviction": "noeviction", "memory_share": 0.05}, level="all")
        unsaved.set_many(values, level="all")
        for each in sorted(MACHINES, key=lambda each: each != machine):
            cluster.stop(each, signal.SIGTERM)
            cluster.start(each)
        cluster.wait_until(cluster.is_whole, "the cluster recovers from the quick restarts")
        found = unsaved.get_many(values, level="quorum")
        unsaved.configure({"persistent": True}, level="all")
    if found != values:
        raise SoakFailed(f"the quick restarts have kept {len(found)} of {len(values)} keys")
    return f"all {len(values)} keys without a copy on disk were kept"
