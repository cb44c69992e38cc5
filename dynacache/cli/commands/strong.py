"""`dynacache strong`: the acceptors that store strong namespaces and locks."""

from cyclopts import App

from dynacache.cli.command import Context, cluster_command
from dynacache.cli.members import report_from_all
from dynacache.cli.options import Flag
from dynacache.cli.output import Result, Table
from dynacache.common.formatting import format_bytes
from dynacache.errors import InvalidRequest, UnavailableError

app = App(name="strong")


@app.command
@cluster_command
def status(context: Context) -> Result:
    """Show the acceptors and their memory use.

    Exits with 4 if no node can reach a majority of them.
    """
    replies = report_from_all(context, "strong")
    if not replies.reports:
        raise UnavailableError("no node responded")
    newest = max(replies.reports.values(), key=lambda report: (report["epoch"], report["available"]))
    record = {name: newest[name] for name in ("epoch", "available", "pending")}
    acceptors = []
    rows = []
    for each in newest["acceptors"]:
        own = replies.reports.get(each["node"], {}) if each["state"] != "lost" else {}
        acceptors.append(each | {name: own.get(name) for name in ("durable", "used_bytes", "limit_bytes")})
        used = f"{format_bytes(own['used_bytes'])} of {format_bytes(own['limit_bytes'])}" if own else ""
        storage = ("disk" if own["durable"] else "memory") if own else ""
        rows.append((each["node"], each["role"], each["state"], storage, used))
    record |= {"acceptors": acceptors, "silent": replies.errors}
    if not rows:
        return Result(record, text="no strong namespace or lock has been used yet", notes=replies.error_notes())
    is_down = not newest["available"]
    pending = newest["pending"]
    return Result(
        record,
        tables=(
            Table(f"acceptors, epoch {newest['epoch']}", ("node", "role", "state", "storage", "used"), tuple(rows)),
        ),
        notes=(*replies.error_notes(), *([pending] if pending and not is_down else [])),
        error=pending if is_down else "",
        exit_code=UnavailableError.exit_code if is_down else 0,
    )


@app.command
@cluster_command
def reset(context: Context, *, accept_data_loss: Flag = False) -> Result:
    """Recover strong namespaces and locks after a majority of the acceptors is lost for good.

    The reachable nodes become the acceptors and keep what the surviving ones hold. Acknowledged writes and held locks
    may be lost. Never reset during a network partition: both sides would accept writes, and those of the other side
    would be discarded when it ends.

    Parameters
    ----------
    accept_data_loss
        Confirm the reset.
    """
    if not accept_data_loss:
        raise InvalidRequest("strong reset: acknowledged writes and held locks may be lost; add --accept-data-loss")
    if any(report["available"] for report in report_from_all(context, "strong").reports.values()):
        raise InvalidRequest("strong reset: refused, because a majority of the acceptors is available")
    report = context.client.command("strong_reset")
    kept = f"keeping the data of {', '.join(report['survivors'])}" if report["survivors"] else "no data survived"
    return Result(report, text=f"reset; {kept}")
