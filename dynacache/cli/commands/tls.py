"""`dynacache tls`: a private certificate authority for a cluster."""

import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cyclopts import App

from dynacache.cli.options import OutputOption, Repeated
from dynacache.cli.output import Result, Table, show
from dynacache.common.tls.authority import AUTHORITY_DAYS, Authority, subject_name
from dynacache.errors import InvalidOption

_LOOPBACK = ("localhost", "127.0.0.1", "::1")

app = App(name="tls")


@app.command
def init(
    *nodes: str,
    directory: Path = Path("tls"),
    client: Repeated = (),
    days: int = 365,
    output: OutputOption = "table",
) -> int:
    """Create a certificate authority, unless the directory has one, and a certificate for each node.

    Run it again to add nodes or to renew their certificates. Keep ca-key.pem off the nodes.

    Parameters
    ----------
    nodes
        For each node, the names and IP addresses at which it is reached, separated by commas. They must include its
        --advertise-host, and may be wildcards. The files are named after the first. Default: localhost.
    directory
        Where the files are written.
    client
        Also create a client certificate with this name; repeatable.
    days
        Validity of the new certificates.
    """
    if not 1 <= days <= AUTHORITY_DAYS:
        raise InvalidOption(f"--days: got {days}, expected 1 to {AUTHORITY_DAYS}")
    wanted = _certificates(nodes or (() if client else ("localhost",)), client)
    directory.mkdir(parents=True, exist_ok=True)
    ca = directory / "ca.pem"
    is_new = not ca.exists() and not (directory / "ca-key.pem").exists()
    authority = Authority.create() if is_new else Authority.load(directory)
    if is_new:
        authority.save(directory, "ca")
    end = authority.certificate.not_valid_after_utc
    now = datetime.now(UTC)
    remedy = "create a new one with another --directory, and follow 'Replacing the authority' in the manual"
    if end <= now:
        raise InvalidOption(f"the certificate authority {ca} expired on {end.date()}; {remedy}")
    warning = f"warning: these certificates end with the authority, on {end.date()}; {remedy}"
    rows = []
    for name, hosts in wanted.items():
        issued = authority.issue(name, hosts, days)
        cert, key = issued.save(directory, name)
        expires = min(each.certificate.not_valid_after_utc for each in (issued, authority)).date().isoformat()
        rows.append({"cert": str(cert), "key": str(key), "hosts": hosts, "expires": expires})
    cells = tuple((row["cert"], row["key"], ", ".join(row["hosts"]) or "(client)", row["expires"]) for row in rows)
    flags = ["--tls-cert", str(rows[0]["cert"]), "--tls-key", str(rows[0]["key"]), "--tls-ca", str(ca)]
    result = Result(
        {"ca": str(ca), "created_ca": is_new, "certificates": rows},
        text=f"{'Created' if is_new else 'Used'} the certificate authority {ca}",
        tables=(Table("", ("certificate", "key", "hosts", "expires"), cells),),
        notes=(f"{'Start the node' if rows[0]['hosts'] else 'Connect'} with: {shlex.join(flags)}",),
        error=warning if not is_new and end < now + timedelta(days) else "",
    )
    return show(result, output)


def _certificates(nodes: tuple[str, ...], clients: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the hosts by file name. Every node is also valid on loopback, for probes and port forwarding."""
    named = [re.split(r"[,\s]+", node.strip(", ")) for node in nodes]
    for host in (host for hosts in named for host in hosts):
        subject_name(host)
    pairs = [(hosts[0], list(dict.fromkeys((*hosts, *_LOOPBACK)))) for hosts in named]
    found: dict[str, list[str]] = {}
    for given, hosts in pairs + [(name, []) for name in clients]:
        name = re.sub(r"[^\w.-]", "_", given.strip("[]").replace("*", "wildcard")).lower()
        if name in found or name == "ca" or name.endswith("-key") or not re.match(r"\w", name):
            raise InvalidOption(f"got {given!r:.80}, which cannot name a file of its own; put another name first")
        found[name] = hosts
    return found
