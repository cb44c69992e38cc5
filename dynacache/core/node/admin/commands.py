"""Serves ``COMMAND``: join, leave, drain, remove, repair, the transfer rate limit and namespace settings.

To add a command, write a method and list it with its argument types in ``Commands.__attrs_post_init__``.

Commands are idempotent, logged with their arguments, and open to the cluster secret and to admin tokens. One that
takes time returns at once, and reports show its progress. A namespace change is answered when it reaches its
consistency level. A command for another node is refused with that node's address.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs
from pyroaring import BitMap

from dynacache.common.parsing import format_address
from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.replies import Reported
from dynacache.common.wire.requests import fields_of
from dynacache.common.wire.rows import build
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.cluster.rebalance.change import RingChange
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.admin.namespaces import NamespaceAdmin, PendingChange
from dynacache.core.node.admin.reports import Reports
from dynacache.core.node.catalogue.acknowledgements import Finished
from dynacache.core.node.catalogue.invalidate import Invalidation, Invalidator
from dynacache.core.node.catalogue.sync import CatalogueSync
from dynacache.core.node.health.shutdown import Shutdown
from dynacache.core.node.peers.members import Members
from dynacache.core.placement.ring_rules import IN_RING
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.repair.transfer.core import Transfer
from dynacache.core.runtime.turn import Turn
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, NotReady
from dynacache.types import NodeId

_LIST_LIMIT: Final = 65_536
_NODE: Final = {"node": str}
_SHOWN_CHARACTERS: Final = 80
_UNHEARD_S: Final = 30.0
"""How long a member that this node has never heard from must be down before it can be removed."""


@attrs.frozen
class _Command:
    """A command's method, and the types of its required and optional arguments."""

    run: Callable[..., dict[str, Any] | PendingChange]
    required: Mapping[str, type] = {}
    optional: Mapping[str, type] = {}


@attrs.define(eq=False)
class Commands:
    """The admin commands of one node."""

    turn: Turn
    node_id: NodeId
    settings: CoordinationConfig
    members: Members
    shutdown: Shutdown
    ring: RingChange
    anti_entropy: AntiEntropy
    transfer: Transfer
    namespaces: NamespaceAdmin
    catalogue_sync: CatalogueSync
    invalidator: Invalidator
    reports: Reports
    caller: Callable[[ConnectionId], Mapping[str, str]]
    """Identifies a connection's caller, for the log."""
    _commands: Mapping[str, _Command] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        tokens = self.reports.tokens
        self._commands = {
            "backup_done": _Command(self.reports.backups.done, {"keys": int, "size_bytes": int}),
            "drain": _Command(self._drain, _NODE, optional={"undo": bool}),
            "handoff_limit": _Command(self._handoff_limit, {"bytes_per_s": int}),
            "join": _Command(self._join, _NODE),
            "leave": _Command(self._leave, _NODE),
            "namespace_drop": _Command(
                self.namespaces.drop, {"name": str}, optional={"version": int, "write_level": int}
            ),
            "namespace_set": _Command(
                self.namespaces.change, {"name": str, "options": dict}, optional={"version": int, "write_level": int}
            ),
            "remove": _Command(self._remove, _NODE, optional={"others": list, "accept_data_loss": bool}),
            "repair": _Command(self._repair, optional={"partitions": list}),
            "strong_reset": _Command(self.namespaces.strong.reset),
            "token_create": _Command(
                tokens.create, {"name": str, "role": str, "hash": str}, optional={"namespaces": list, "prefixes": list}
            ),
            "token_revoke": _Command(tokens.revoke, {"token_id": str}),
        }

    def run(self, connection: ConnectionId, message: Message) -> None:
        """Run a command and answer it. Raises ``DynacacheError`` with nothing changed."""
        request_id = message[1]
        name, arguments = fields_of(message, allows_more=True)
        if arguments is None:
            arguments = {}
        command = self._commands.get(name) if isinstance(name, str) else None
        if command is None:
            raise InvalidRequest(f"command: got {_shown(name)}, expected one of {', '.join(self._commands)}")
        _check_arguments(name, arguments, command)
        if self.turn.state.is_ending:
            raise NotReady("this node is stopping; it no longer accepts commands")
        result = command.run(**arguments)
        if isinstance(result, PendingChange):
            self._start_change(result, partial(self._reply, connection, request_id, result))
        else:
            self.turn.effects.send(connection, build(Reported, rid=request_id, report=result))
        self._log(connection, name, arguments)

    def _log(self, connection: ConnectionId, name: str, arguments: dict[str, object]) -> None:
        """Log a command, without the hash of a token and with only the length of a list."""
        fields: dict[str, Any] = {
            key: len(value) if isinstance(value, list) else value for key, value in arguments.items() if key != "hash"
        }
        self.turn.note("operator.command", "info", **{"command": name, **fields, **self.caller(connection)})

    def _start_change(self, change: PendingChange, finished: Finished) -> None:
        """Replicate a change once its precondition holds."""

        def checked(error: DynacacheError | None) -> None:
            if error is not None:
                finished(error)
                return
            try:
                self._replicate(change, finished)
            except DynacacheError as refusal:
                finished(refusal)

        if change.precondition is None:
            self._replicate(change, finished)
        else:
            change.precondition(checked)

    def _replicate(self, change: PendingChange, finished: Finished) -> None:
        """Change the catalogue, and call ``finished`` when that has reached its consistency level."""
        entries = [change.entry]
        timeout_ms = self.settings.write_timeout_ms
        if change.awaits_reachable:
            self.catalogue_sync.announce(
                entries, change.level, timeout_ms, silent=(), finished=lambda error, _: finished(error)
            )
        elif change.flushed is None:
            self.catalogue_sync.change(entries, change.level, timeout_ms, finished)
        else:
            flush = Invalidation(
                FLUSH,
                namespace=change.flushed,
                argument=b"",
                level=change.level,
                timeout_ms=timeout_ms,
                entries=entries,
            )
            self.invalidator.start(flush, finished)

    def _reply(
        self, connection: ConnectionId, request_id: int, change: PendingChange, error: DynacacheError | None
    ) -> None:
        if error is None:
            self.turn.effects.send(connection, build(Reported, rid=request_id, report=change.answer()))
        else:
            self.turn.fail(connection, request_id, error)

    def _join(self, node: NodeId) -> dict[str, Any]:
        self._require_this_node("join", node)
        self.ring.request_join()
        return self.reports.change()

    def _leave(self, node: NodeId) -> dict[str, Any]:
        self._require_this_node("leave", node)
        self.ring.request_leave()
        return self.reports.change()

    def _drain(self, node: NodeId, undo: bool = False) -> dict[str, Any]:
        self._require_this_node("drain", node)
        self.shutdown.drain(not undo)
        return self.reports.own_state() | self.reports.namespaces.refusals.report()

    def _remove(self, node: NodeId, others: Sequence[NodeId] = (), accept_data_loss: bool = False) -> dict[str, Any]:
        if not all(type(name) is str for name in others):
            raise InvalidRequest(f"remove: others: got {_shown(others)}, expected node names")
        names = list(dict.fromkeys((node, *others)))
        removals = self.ring.removals
        for name in names:
            self._require_heard_of(name)
            removals.removable(name)
        reason = removals.why_stuck(names)
        if reason is None:
            for name in names:
                removals.request(name)
            return self.reports.change()
        if not accept_data_loss:
            raise NotEnoughReplicas(f"remove: {reason}")
        loss = removals.force(names)
        return {"loss": loss, **self.reports.change()}

    def _repair(self, partitions: list[int] | None = None) -> dict[str, Any]:
        placement = self.members.placement
        for partition in partitions or ():
            if type(partition) is not int or not placement.has(partition):
                ranges = " or ".join(f"{numbers.start} to {numbers.stop - 1}" for numbers in placement.partitions)
                raise InvalidRequest(f"repair: partition: got {_shown(partition)}, expected {ranges}")
        self.anti_entropy.repair_now(None if partitions is None else BitMap(partitions))
        return self.reports.repair()

    def _handoff_limit(self, bytes_per_s: int) -> dict[str, Any]:
        if bytes_per_s <= 0:
            raise InvalidRequest(f"handoff_limit: got {bytes_per_s}, expected a positive number of bytes per second")
        self.transfer.set_limit(bytes_per_s)
        return self.reports.handoff()

    def _require_heard_of(self, node: NodeId) -> None:
        """A node that has just started considers every member dead until it hears from it."""
        if node == self.node_id or node not in self.members.table.entries:
            return
        if self.members.swim.member(node) is not None:
            return
        if self.members.table.entries[node].state in IN_RING:
            may_be_alive = self.ring.removals.down_for_s(node) < _UNHEARD_S
        else:
            links = self.members.cluster.links
            may_be_alive = links.usable(node) or links.is_awaited(node, self.turn.now_s)
        if may_be_alive:
            raise NotReady(f"remove: {self.node_id} has not heard from {node} yet; ask another member, or wait")

    def _require_this_node(self, command: str, node: NodeId) -> None:
        """Refuse a command for another node, giving that node's address."""
        if node == self.node_id:
            return
        entries = self.members.table.entries
        if node not in entries:
            raise InvalidRequest(f"{command}: got node {_shown(node)}, expected one of {', '.join(entries)}")
        entry = entries[node]
        raise InvalidRequest(
            f"{command}: this is {self.node_id}; send the command for {node}"
            f" to {format_address(entry.host, entry.port)}"
        )


def _check_arguments(name: str, arguments: object, command: _Command) -> None:
    """Refuse arguments that are missing, unknown or of another type."""
    if not isinstance(arguments, dict):
        raise InvalidRequest(f"{name}: got {_shown(arguments)}, expected a map of arguments")
    known = {**command.required, **command.optional}
    for argument, value in arguments.items():
        if argument not in known:
            expected = ", ".join(known) or "no arguments"
            raise InvalidRequest(f"{name}: got the argument {_shown(argument)}, expected {expected}")
        if type(value) is not known[argument]:
            raise InvalidRequest(f"{name}: {argument}: got {_shown(value)}, expected {known[argument].__name__}")
        if isinstance(value, list) and len(value) > _LIST_LIMIT:
            raise InvalidRequest(f"{name}: {argument}: got {len(value)}, expected at most {_LIST_LIMIT}")
    for argument in command.required:
        if argument not in arguments:
            raise InvalidRequest(f"{name}: expected the argument {argument}")


def _shown(value: object) -> str:
    return f"{value!r:.{_SHOWN_CHARACTERS}}"
