"""List the members of a cluster and send a request to all of them.

Each node reports only on itself, so the command line does the fan-out. A node that does not respond stays in the result
with its error. Nodes that are known to be down are not contacted. A denial concerns the caller, not one node, so it
ends the command.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import attrs

from dynacache.cli.command import Context
from dynacache.cli.output import escape_controls
from dynacache.common.parsing import bracket_ipv6
from dynacache.core.observability.machines import Machine, machines_of
from dynacache.errors import DynacacheError, InvalidRequest, PermissionDenied

Report = Mapping[str, Any]
_TIMEOUT_S = 3.0
_THREADS = 16
_GONE = ("left", "removed")


@attrs.frozen
class Member:
    """One row of a node's status report."""

    node: str
    address: str
    state: str
    """Liveness, according to gossip."""
    ring_state: str
    """Ring membership, according to the member table."""
    row: Report = attrs.field(repr=False)

    @property
    def is_down(self) -> bool:
        """Whether the node is dead, stopped or no longer a member."""
        return self.state in ("dead", "left") or self.is_gone

    @property
    def is_gone(self) -> bool:
        """Whether the node has left or was removed."""
        return self.ring_state in _GONE

    @property
    def machine(self) -> str:
        """The name of its machine. A node that names none is its own."""
        return self.row.get("machine") or self.node


@attrs.frozen
class ClusterView:
    """The cluster as one node sees it."""

    report: Report
    members: tuple[Member, ...]

    @classmethod
    def of(cls, report: Report) -> "ClusterView":
        """Parse a status report."""
        members = tuple(
            Member(row["node"], bracket_ipv6(row.get("address", "")), row.get("state", ""), row.get("place", ""), row)
            for row in report.get("members", ())
        )
        return cls(report, members)

    @property
    def present(self) -> tuple[Member, ...]:
        """The members that have neither left nor been removed."""
        return tuple(member for member in self.members if not member.is_gone)

    def find(self, name: str) -> list[Member]:
        """Return the node with this name, the workers of this machine, or the node at this address, in that order.

        Former members count only if no present one has the name. Raises InvalidRequest if it is ambiguous.
        """
        for members in (self.present, self.members):
            found = [member for member in members if member.node == name]
            found = found or [member for member in members if member.machine == name]
            if len({member.row.get("zone") for member in found}) > 1:
                workers = ", ".join(member.node for member in found)
                raise InvalidRequest(f"several zones have a machine {name!r}; name its workers instead: {workers}")
            if found:
                return found
        found = [member for member in self.present if member.address == name]
        return found if len(found) == 1 else []

    def select(self, name: str, command: str) -> list[Member]:
        """Like ``find``, but raise InvalidRequest if there is none."""
        if found := self.find(name):
            return found
        names = ", ".join(dict.fromkeys(member.machine for member in self.members))
        if any(member.machine != member.node for member in self.members):
            names += ", or one of their workers"
        hint = "; start a new node with --seed first" if command == "join" else ""
        raise InvalidRequest(f"{command}: got {name!r}, expected one of {names}{hint}")


@attrs.frozen
class Replies:
    """The outcome of a request to several nodes. Both maps are keyed by node name."""

    reports: dict[str, Report]
    errors: dict[str, str]
    machines: Sequence[Machine] = ()

    def to_json(self) -> dict[str, Report]:
        """Return each node's report or error."""
        return self.reports | {node: {"error": error} for node, error in self.errors.items()}

    def error_notes(self) -> tuple[str, ...]:
        """Return a line for each node that failed, or one for a machine whose workers all failed alike."""
        errors = dict(self.errors)
        for machine in self.machines:
            first, *others = (errors.get(node) for node in machine.nodes)
            if first and set(others) == {first}:
                errors = {node: error for node, error in errors.items() if node not in machine.nodes}
                errors[machine.name] = first
        return tuple(f"no reply from {node}: {error}" for node, error in errors.items())


def cluster_view(context: Context, *, any_node: bool = False) -> ClusterView:
    """Fetch the member list from the node given by ``--server``, or from any node."""
    return ClusterView.of(context.client.report("status", address=None if any_node else context.connection.view))


def report_from_all(
    context: Context, topic: str, argument: Any = None, members: Sequence[Member] | None = None
) -> Replies:
    """Request a report from the given members, or from all of them."""
    client = context.client
    members = cluster_view(context).present if members is None else members
    return _fan_out(members, lambda address: client.report(topic, argument, address=address, timeout=_TIMEOUT_S))


def warn_of_missing_addresses(context: Context) -> None:
    """Name the members to which ``--server`` does not lead, before a command that would wait for them."""
    from dynacache.client.routing.detours import NO_ADDRESS

    client = context.client
    try:
        members = ClusterView.of(client.report("status", timeout=_TIMEOUT_S)).present
        if {member.address for member in members}.issuperset(context.connection.addresses):
            return
        replies = report_from_all(context, "ready", members=members)
    except DynacacheError:
        return  # the command itself may still work, and otherwise says why not
    for note in replies.error_notes():
        if NO_ADDRESS in note:
            print(f"dynacache: warning: {escape_controls(note)}", file=sys.stderr, flush=True)


def command_to_all(context: Context, name: str, arguments: Mapping[str, Any], members: Sequence[Member]) -> Replies:
    """Send the same admin command to each of the members."""
    client = context.client
    return _fan_out(members, lambda address: client.command(name, arguments, address=address, timeout=_TIMEOUT_S))


def _fan_out(members: Sequence[Member], request: Callable[[str], Report]) -> Replies:
    replies = Replies({}, {}, machines_of({**member.row, "node": member.node} for member in members))
    with ThreadPoolExecutor(_THREADS) as pool:
        futures = [None if member.is_down else pool.submit(request, member.address) for member in members]
    for member, future in zip(members, futures, strict=True):
        if future is None:
            replies.errors[member.node] = f"{member.state}, not contacted"
            continue
        try:
            replies.reports[member.node] = future.result()
        except PermissionDenied:
            raise
        except (DynacacheError, OSError) as error:
            # The error is shown after the node's name, which by default is the address that it begins with.
            text = " ".join(str(error).split()).removeprefix(f"{member.node}: ")
            replies.errors[member.node] = text or type(error).__name__
    return replies
