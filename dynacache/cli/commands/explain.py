"""`dynacache explain`: combine what every node knows about one key."""

import attrs

from dynacache.cli.command import Context, key_command
from dynacache.cli.database_zero import with_database_zero_note
from dynacache.cli.members import Replies, report_from_all
from dynacache.cli.options import encode_key
from dynacache.cli.output import Result, Table
from dynacache.errors import UnavailableError


@key_command
def explain(context: Context, key: str) -> Result:
    """Show what each node stores for a key, and why it last missed.

    Shows replicas, version vectors, expiry and pending hints, but not the value. In a version vector, `n1:3` stands
    for three writes coordinated by n1; `n1#2` is a second series of its writes, and a process that has since exited
    appears as a hexadecimal id. Exits with 4 if no replica responds.
    """
    from dynacache.common.namespaces.names import qualify
    from dynacache.common.placement.table import MemberTable
    from dynacache.core.observability.explanation import COLUMNS, explain_key, is_strong

    placement = context.client.owners(key)
    table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
    qualified = qualify(context.namespace, encode_key(key))
    replies = Replies({}, {}) if is_strong(placement) else report_from_all(context, "explain", qualified)
    found = explain_key(placement, table, replies.reports, replies.errors)
    record = {
        "key": key,
        "partition": found.partition,
        "owners": found.owners,
        "fallbacks": found.fallbacks,
        "nodes": replies.to_json(),
        "hints": found.hints,
        "last_miss": found.last_miss,
        "verdict": found.verdict,
    }
    if is_strong(placement):
        return Result(record, notes=(found.verdict,))
    title = f"{key}: partition {found.partition}, preference list {', '.join([*found.owners, *found.fallbacks])}"
    available = any(node in replies.reports for node in found.owners)
    full = Table(title, tuple(COLUMNS.values()), found.rows)
    result = Result(
        record,
        tables=(attrs.evolve(full, narrow=_narrow(full)),),
        notes=(*found.notes, found.verdict, found.miss_note),
        error="" if available else "no replica responded",
        exit_code=0 if available else UnavailableError.exit_code,
    )
    return with_database_zero_note(context, result)


def _narrow(table: Table) -> tuple[Table, ...]:
    """Return a table about the nodes and one about what they store."""
    about_key = ("stored", "version vector", "written (UTC)", "expires")
    nodes = table.without(about_key)
    key = attrs.evolve(table.without(nodes.columns[1:]), title="")
    return nodes.without_usual({}), key.without_usual({"expires": "never"})
