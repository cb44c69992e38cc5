"""Injects faults into a world and schedules their ends.

A fault undoes exactly what it did, once, at its end or in ``end_all``. Overlapping faults on one link or rate add
up. A fault does nothing if its machine is not in a suitable state.
"""

from collections.abc import Callable, Iterable

import attrs

from dynacache.common.placement.table import MemberState
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES

from ..scenario.draws import Draws
from ..world.disks import Disk
from ..world.heap import Heap
from ..world.machine import Machine
from ..world.network import Network
from ..world.operators import command, wants_to_join
from ..world.recorder import Recorder
from ..world.releases import Releases, announce
from .schedule import Fault

_Undo = Callable[[], None]
_Link = tuple[str, str]
_ROOM_BYTES = 20_000
"""What a lowered memory limit leaves above the empty store."""
_OPERATOR_S = 1.0
"""How long the simulated operator waits before retrying a command or checking for a node's exit."""
_LEAVING = frozenset({MemberState.LEAVING, MemberState.RETIRING})


@attrs.define(eq=False, repr=False)
class Trouble:
    """The active faults."""

    heap: Heap
    network: Network
    machines: dict[str, Machine]
    clients: tuple[str, ...]
    recorder: Recorder
    draws: Draws
    releases: Releases
    applied: list[Fault] = attrs.field(factory=list)
    gone: set[str] = attrs.field(factory=set)
    """Nodes that were asked to leave and must not be restarted yet."""
    _undo: dict[int, _Undo] = attrs.field(factory=dict)
    has_ended: bool = False
    """Whether ``end_all`` is running."""
    groups: dict[str, list[str]] = attrs.field(factory=dict)
    """Names that stand for several clients in a network partition, including those that are added during it."""
    silent_share: float = 0.25
    """The share of crashes that are power failures, which peers are not notified of."""
    _broken: dict[Callable[[], list[_Link]], list[_Link]] = attrs.field(factory=dict)
    """The links of each network partition, by the function that finds them."""
    _number: int = 0

    def apply(self, fault: Fault) -> None:
        """Inject one fault now."""
        self.applied.append(fault)
        self.recorder.coverage[f"fault {fault.kind}"] += 1
        self.recorder.hashed("fault", fault.kind, sorted(fault.arguments.items()))
        getattr(self, f"_{fault.kind}")(**fault.arguments)

    def end_all(self) -> None:
        """End every fault that has not ended."""
        self.has_ended = True
        for number in list(self._undo):
            self._finish(number)
        self.has_ended = False

    def _lasting(self, duration_s: float, undo: _Undo) -> None:
        self.heap.after(duration_s, self._finish, self._register(undo))

    def _register(self, undo: _Undo) -> int:
        self._number += 1
        self._undo[self._number] = undo
        return self._number

    def _finish(self, number: int) -> None:
        undo = self._undo.pop(number, None)
        if undo is not None:
            undo()

    # Network

    def add_client(self, name: str, group: str = "") -> None:
        """Add a client's host. The network partitions in force apply to it too."""
        self.clients += (name,)
        if group:
            self.groups[group].append(name)
        for find, links in self._broken.items():
            added = [link for link in find() if name in link]
            links += added
            for source, target in added:
                self.network.cut(source, target)

    def _hosts(self, names: Iterable[str]) -> list[str]:
        return [host for name in names for host in self.groups.get(name, [name])]

    def _cut(self, sources: list[str], targets: list[str], duration_s: float) -> None:
        self._break(lambda: _one_way(self._hosts(sources), self._hosts(targets)), duration_s)

    def _split(self, side: list[str], duration_s: float) -> None:
        """Clients reach both sides, unless one is named. Then the others are on the other side."""
        names_client = any(name not in self.machines for name in side)
        self._break(lambda: self._around(side, self.clients if names_client else ()), duration_s)

    def _isolate(self, node: str, duration_s: float) -> None:
        self._break(lambda: self._around([node], self.clients), duration_s)

    def _around(self, side: list[str], clients: tuple[str, ...]) -> list[_Link]:
        inside = self._hosts(side)
        outward = _one_way(inside, [name for name in (*self.machines, *clients) if name not in inside])
        return outward + [(there, here) for here, there in outward]

    def _partition(self, sides: list[list[str]], duration_s: float) -> None:
        """A host on no side reaches all of them. One that is named leaves the side of its group."""

        def find() -> list[_Link]:
            side_of = {host: side for side in sides for host in self._hosts(side)}
            side_of |= {name: side for side in sides for name in side if name not in self.groups}
            return [(here, there) for here in side_of for there in side_of if side_of[here] is not side_of[there]]

        self._break(find, duration_s)

    def _break(self, find: Callable[[], list[_Link]], duration_s: float) -> None:
        self._broken[find] = find()
        for source, target in self._broken[find]:
            self.network.cut(source, target)

        def mend() -> None:
            for source, target in self._broken.pop(find):
                self.network.mend(source, target)

        self._lasting(duration_s, mend)

    def _rate(self, name: str, rate: float, duration_s: float) -> None:
        network = self.network

        def change(by: float) -> None:
            network.rates[name] = max(0.0, round(network.rates.get(name, 0.0) + by, 9))
            network.settle()

        change(rate)
        self._lasting(duration_s, lambda: change(-rate))

    def _loss(self, rate: float, duration_s: float) -> None:
        self._rate("loss", rate, duration_s)

    def _duplicate(self, rate: float, duration_s: float) -> None:
        self._rate("duplicate", rate, duration_s)

    def _reorder(self, rate: float, duration_s: float) -> None:
        self._rate("reorder", rate, duration_s)

    def _corrupt(self, rate: float, duration_s: float) -> None:
        self._rate("corrupt", rate, duration_s)

    def _delay(self, node: str, extra_s: float, duration_s: float) -> None:
        network = self.network

        def change(by: float) -> None:
            left = round(network.extra_s.get(node, 0.0) + by, 9)
            if left > 0:
                network.extra_s[node] = left
            else:
                network.extra_s.pop(node, None)
            network.settle()

        change(extra_s)
        self._lasting(duration_s, lambda: change(-extra_s))

    def _reset(self, first: str, second: str) -> None:
        self.network.reset(first, second)

    # Machines

    def _pause(self, node: str, duration_s: float) -> None:
        machine = self.machines[node]
        if not machine.paused:
            machine.pause()
            self._lasting(duration_s, machine.resume)

    def _slow(self, node: str, factor_s: float, duration_s: float) -> None:
        machine = self.machines[node]

        def change(by: float) -> None:
            machine.turn_s = max(0.0, round(machine.turn_s + by, 9))

        change(factor_s)
        self._lasting(duration_s, lambda: change(-factor_s))

    def _crash(self, node: str, down_s: float, tamper: Callable[[Disk], None] | None = None) -> None:
        machine = self.machines[node]
        if machine.process is not None:
            silent = self.draws.stream("silent", node, machine.lives).chance(self.silent_share)
            machine.crash(silent, tamper)
            self._lasting(down_s, machine.start)

    def _unplug(self, node: str, down_s: float) -> None:
        machine = self.machines[node]
        if machine.process is not None:
            machine.crash(silent=True)
            self._lasting(down_s, machine.start)

    def _stop(self, node: str, within_s: float, down_s: float) -> None:
        machine = self.machines[node]
        if machine.process is not None and not machine.process.is_asked_to_stop:
            number = self._register(lambda: self._start_again(machine))
            machine.stop(within_s, lambda: self.heap.after(within_s + down_s, self._finish, number))

    def _drain(self, node: str, duration_s: float) -> None:
        machine = self.machines[node]
        if command(machine, lambda running: running.shutdown.drain(True)):
            self._lasting(duration_s, lambda: self._undrain(machine))

    def _undrain(self, machine: Machine) -> None:
        if machine.paused:
            self.heap.after(_OPERATOR_S, self._undrain, machine)
        else:
            command(machine, lambda running: running.shutdown.drain(False))

    def _start_again(self, machine: Machine) -> None:
        """Restart once the process has exited, which takes longer if it is paused."""
        if machine.process is not None and machine.process.is_asked_to_stop:
            self.heap.after(0.5, self._start_again, machine)
        else:
            machine.start()

    def _wipe(self, nodes: list[str], apart_s: float, down_s: float) -> None:
        first, *others = nodes
        self._crash(first, down_s, Disk.wipe)
        if others:
            self._lasting(apart_s, lambda: None if self.has_ended else self._wipe(others, apart_s, down_s))

    def _standstill(self, nodes: list[str], duration_s: float) -> None:
        for node in nodes:
            self._pause(node, duration_s)

    def _blackout(self, duration_s: float) -> None:
        nodes = list(self.machines)
        self._cut(nodes, nodes, duration_s)

    # Disks

    def _power(self, down_s: float) -> None:
        for name, machine in self.machines.items():
            if machine.process is not None:
                machine.crash(silent=True)
                self._lasting(self.draws.stream("power", name, machine.lives).uniform(0.1, down_s), machine.start)

    def _disk_full(self, node: str, duration_s: float) -> None:
        self._break_disk(node, "is_full", duration_s)

    def _disk_error(self, node: str, duration_s: float) -> None:
        self._break_disk(node, "fails_syncs", duration_s)

    def _break_disk(self, node: str, switch: str, duration_s: float) -> None:
        disk = self.machines[node].disk
        if disk is not None and not getattr(disk, switch):
            setattr(disk, switch, True)
            self._lasting(duration_s, lambda: setattr(disk, switch, False))

    def _disk_slow(self, node: str, extra_s: float, duration_s: float) -> None:
        machine = self.machines[node]
        if not machine.disk_extra_s:
            machine.disk_extra_s = extra_s
            self._lasting(duration_s, lambda: setattr(machine, "disk_extra_s", 0.0))

    def _disk_damage(self, node: str, down_s: float) -> None:
        self._crash(node, down_s, Disk.damage)

    # Ring membership

    def _join(self, node: str) -> None:
        machine = self.machines.get(node)
        if machine is not None:
            self._start_as_owner(machine)

    def _start_as_owner(self, machine: Machine) -> None:
        """Start a node that joins the ring. A running one is asked to join once it has left."""
        is_leaving = machine.name in self.gone and (machine.process is not None or self._is_leaving(machine.name))
        if not is_leaving:
            wants_to_join(machine)
        machine.start()
        # After a crash it finishes leaving first, even if only its own disk records that.
        if is_leaving or (machine.name in self.gone and self._is_leaving(machine.name)):
            if (
                not self.has_ended
            ):  # otherwise it stays down, because a return after the faults would disturb convergence
                self._when_ended(machine, 0.0)
            return
        self.gone.discard(machine.name)
        command(machine, lambda running: running.ring.request_join())

    def _is_leaving(self, name: str) -> bool:
        """Return whether any node still sees the leave in progress."""
        entries = (
            each.node.members.table.entries.get(name) for each in self.machines.values() if each.node is not None
        )
        return any(entry is not None and entry.state in _LEAVING for entry in entries)

    def _leave(self, node: str, down_s: float) -> None:
        machine = self.machines[node]
        if node not in self.gone and command(machine, lambda running: running.ring.request_leave()):
            self.gone.add(node)
            self._when_ended(machine, down_s)

    def _when_ended(self, machine: Machine, down_s: float) -> None:
        """Restart a node ``down_s`` after it has left, or when all faults end if it has left by then."""

        def again() -> None:
            if machine.process is not None:
                if self.has_ended:
                    return
                self._lasting(_OPERATOR_S, again)
            elif self.has_ended:
                self._start_as_owner(machine)
            else:
                self._lasting(down_s, lambda: self._start_as_owner(machine))

        self._lasting(_OPERATOR_S, again)

    def _remove(self, node: str, after_s: float, down_s: float) -> None:
        machine = self.machines[node]
        if machine.process is None:
            return
        life = machine.lives
        machine.crash(silent=False)
        self._lasting(down_s, lambda: self._start_as_owner(machine))
        self.heap.after(after_s, self._ask_to_remove, machine, life)

    def _ask_to_remove(self, machine: Machine, life: int) -> None:
        """Ask the other nodes in turn to remove a dead one, until one does or it returns."""
        if machine.lives != life:
            return
        for other in self.machines.values():
            if other is not machine and command(other, lambda running: running.ring.removals.request(machine.name)):
                self.recorder.coverage["removal asked for"] += 1
                return
        self.heap.after(_OPERATOR_S, self._ask_to_remove, machine, life)

    def _repair_now(self, node: str) -> None:
        command(self.machines[node], lambda running: running.anti_entropy.repair_now())

    # Releases

    def upgrade_all(self) -> None:
        """Upgrade the nodes that still have the old release."""
        for node in sorted(self.releases.old):
            self._upgrade(node)

    def _upgrade(self, node: str) -> None:
        if node in self.releases.old:
            self.releases.old.remove(node)
            self._announce(self.machines[node], self.machines[node].lives)

    def _announce(self, machine: Machine, life: int) -> None:
        """A later process announces its version when it connects."""
        if machine.node is not None and machine.lives == life and not command(machine, announce):
            self.heap.after(_OPERATOR_S, self._announce, machine, life)

    # Clocks and limits

    def _clock_wrong(self, node: str, offset_ms: int, duration_s: float) -> None:
        self._clock_offset(node, offset_ms, duration_s)

    def _clock_offset(self, node: str, offset_ms: int, duration_s: float) -> None:
        clock = self.machines[node].clock
        before = clock.offset_ms
        clock.offset_ms = offset_ms

        def back() -> None:
            clock.offset_ms = before

        for name, worker in self.machines.items():
            if worker.clock is clock:
                self.recorder.machine(name, "clock", offset_ms=offset_ms)
        self._lasting(duration_s, back)

    def _clock_drift(self, node: str, parts_per_million: float, duration_s: float) -> None:
        clock, heap = self.machines[node].clock, self.heap
        before = clock.drift_ppm
        clock.set_drift(heap.now_s, parts_per_million)
        self._lasting(duration_s, lambda: clock.set_drift(heap.now_s, before))

    def _memory(self, node: str, limit_bytes: int, duration_s: float) -> None:
        machine = self.machines[node]
        process = machine.process
        if process is None or process.node is None:
            return
        engine = process.node.engine
        before = machine.config.storage.limit_bytes
        held = engine.statistics()
        empty_bytes = held.usage.base_bytes + held.usage.ghosts_bytes - GHOST_BYTES * held.ghosts
        engine.store.set_limit(min(before, max(limit_bytes, empty_bytes + _ROOM_BYTES)))
        self._lasting(duration_s, lambda: engine.store.set_limit(before))


def _one_way(sources: list[str], targets: list[str]) -> list[_Link]:
    return [(source, target) for source in sources for target in targets if source != target]
