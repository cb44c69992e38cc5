"""A spike of writes at several times the capacity. Service must return, and a refused write must leave no trace.

Bulk writes make the load. A bulk call that fails may have applied some keys, so each comes with a probe: a single write
of a new key through the same client. One client retries as usual. The other does not, so it sees each node's refusals.
"""

import asyncio
import itertools
import logging
import time
from concurrent.futures import ThreadPoolExecutor

import dynacache
from dynacache.cli.bench.running import run_isolated
from dynacache.cli.harness.processes import StartFailed
from dynacache.errors import Overloaded
from tests.soak.clients import KEPT, NATIVE_PORT
from tests.soak.cluster import PATIENCE_S, WORKERS, SoakFailed
from tests.soak.history import Outcome

_KEYS_PER_CALL = 50
_CALLERS = 16
_PEAK_LOAD = 5
_USUAL_LOAD = 0.5
_SPIKE_S = 5
_RECOVERY_S = 20
"""An idle machine needs a few seconds."""
_NORMAL_SHARE = 0.95


def spike(cluster, machine, random):
    address = f"{cluster.lab.address(machine)}:{NATIVE_PORT}"
    secret = cluster.endpoint.secret
    cluster.set_counts.update(cluster.sets_of())
    refused_before = _busy_refusals(cluster)
    try:
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(run_isolated, _write, address, secret, random.random(), timeout_s=PATIENCE_S)
            cluster.wait_until(writer.done, "the spike ends")
        probes, summary = writer.result()
        cluster.wait_until(cluster.has_delivered_hints, "the hints of the spike are delivered")
        with dynacache.Client(address, secret=secret, namespace=KEPT, timeout=60) as kept:
            stored = kept.get_many(list(probes), level="all")
            kept.delete_many(list(stored))
    except (StartFailed, dynacache.DynacacheError) as error:
        cluster.watch()
        raise SoakFailed(f"the spike failed: {error}") from error
    cluster.set_counts.subtract(cluster.sets_of())
    summary += f", {_busy_refusals(cluster) - refused_before:,.0f} keys refused by nodes"
    if problem := probe_problem(probes, stored):
        raise SoakFailed(f"{problem} ({summary})")
    return summary


def probe_problem(probes, stored):
    """Compare what each probe's caller was told with the keys that exist."""
    for key, outcome in probes.items():
        if outcome is Outcome.REFUSED and key in stored:
            return f"the write of {key} was refused as busy, but applied"
        if outcome is Outcome.ACKNOWLEDGED and key not in stored:
            return f"the write of {key} was acknowledged in a spike, but lost"
    return None if Outcome.REFUSED in probes.values() else "no write of the spike was refused as busy"


def is_normal(outcomes):
    return bool(outcomes) and outcomes.count(Outcome.ACKNOWLEDGED) >= _NORMAL_SHARE * len(outcomes)


def _busy_refusals(cluster):
    return sum(cluster.metric(worker, "requests_refused_busy_total") or 0 for worker in WORKERS)


def _write(address, secret, name):
    """This runs in a process of its own, so that it does not delay the usual clients."""

    async def run():
        once = dynacache.RetryPolicy(attempts_limit=1)
        async with (
            dynacache.connect(address, secret=secret) as usual,
            dynacache.connect(address, secret=secret, retries=once, timeout=1) as impatient,
        ):
            writer = _Writer([usual, impatient], f"spike:{name}")
            return writer.probes, await writer.run()

    logging.disable()
    return asyncio.run(run())


async def _outcome_of(write):
    try:
        await write
    except Overloaded:
        return Outcome.REFUSED
    except dynacache.DynacacheError:
        return Outcome.UNKNOWN
    return Outcome.ACKNOWLEDGED


class _Writer:
    def __init__(self, clients, prefix):
        self.probes = {}
        self._clients = itertools.cycle(clients)
        self._prefix = prefix
        self._numbers = itertools.count()
        self._tasks = []

    async def run(self):
        """Return a summary."""
        await self._find_capacity(0.5)  # connects
        capacity = await self._find_capacity(1.5)
        began = time.monotonic()
        calls = await self._offer(_PEAK_LOAD * capacity, _SPIKE_S)
        load = len(calls) / (time.monotonic() - began) / capacity
        recovery_s = await self._await_service(_USUAL_LOAD * capacity)
        await asyncio.gather(*self._tasks)
        refused = list(self.probes.values()).count(Outcome.REFUSED)
        return (
            f"{load:.1f} times {capacity * _KEYS_PER_CALL:,.0f} keys/s, normal after {recovery_s} s, "
            f"{refused} of {len(self.probes)} probes refused"
        )

    async def _find_capacity(self, seconds):
        began = time.monotonic()
        outcomes = []

        async def repeat():
            while time.monotonic() < began + seconds or Outcome.ACKNOWLEDGED not in outcomes:
                outcomes.append(await self._call())

        await asyncio.gather(*(repeat() for _ in range(_CALLERS)))
        return outcomes.count(Outcome.ACKNOWLEDGED) / (time.monotonic() - began)

    async def _await_service(self, calls_per_s):
        """The load never pauses, so each second's calls are checked at the end of the next one."""
        calls = await self._offer(calls_per_s, 1)
        for second in range(_RECOVERY_S):
            later_calls = await self._offer(calls_per_s, 1)
            if is_normal([call.result() if call.done() else Outcome.UNKNOWN for call in calls]):
                return second
            calls = later_calls
        raise SoakFailed(f"writes at half of the capacity still fail {_RECOVERY_S} s after the spike")

    async def _offer(self, calls_per_s, seconds):
        """Start calls on a schedule, and return their tasks."""
        began = time.monotonic()
        calls = []
        while len(calls) < calls_per_s * seconds:
            await asyncio.sleep(0.01)
            while len(calls) < calls_per_s * min(seconds, time.monotonic() - began):
                calls.append(asyncio.create_task(self._call()))
        self._tasks += calls
        return calls

    async def _call(self):
        client = next(self._clients)
        number = next(self._numbers)
        entries = {f"spike:{number % 100}:{index}": b"x" * 100 for index in range(_KEYS_PER_CALL)}
        probe = f"{self._prefix}:{number}"
        writes = (client.set_many(entries, ttl=60), client.namespace(KEPT).set(probe, 1))
        outcome, self.probes[probe] = await asyncio.gather(*map(_outcome_of, writes))
        return outcome
