"""`dynacache slowlog`."""

from dynacache.cli.command import Context, cluster_command
from dynacache.cli.members import Report, report_from_all
from dynacache.cli.options import check_minimum
from dynacache.cli.output import Result, Table, format_key
from dynacache.common.formatting import format_timestamp

_COLUMNS = ("time (UTC)", "ms", "node", "protocol", "client", "command")
_COMMAND_WIDTH = 60


@cluster_command
def slowlog(context: Context, *, count: int = 20) -> Result:
    """Show the latest slow requests of all nodes, with their clients.

    A request is slow from `observability.slow_request_ms`. A busy node times only a sample of its simple requests.

    Parameters
    ----------
    count
        Number of requests to show.
    """
    check_minimum("--count", count, 1)
    replies = report_from_all(context, "slowlog")
    entries = [{"node": node, **entry} for node, report in replies.reports.items() for entry in report["entries"]]
    latest = sorted(entries, key=lambda entry: -entry["time_ms"])[:count]
    return Result(
        {"entries": latest, "unanswered": replies.errors},
        tables=(Table("", _COLUMNS, tuple(map(_row, latest))),) if latest else (),
        notes=(*(() if latest else ("no slow requests",)), *replies.error_notes()),
    )


def _row(entry: Report) -> tuple[object, ...]:
    command = " ".join(" ".join(map(format_key, entry["command"])).split())
    if len(command) > _COMMAND_WIDTH:
        command = f"{command[: _COMMAND_WIDTH - 3]}..."
    client = f"{entry['address']} {entry['name']}".strip()
    time = format_timestamp(entry["time_ms"])[:-4]
    return time, f"{entry['duration_us'] / 1000:.1f}", entry["node"], entry["protocol"], client, command
