"""The access tokens of a backup. It holds their hashes, from which no token can be recovered."""

from collections.abc import Iterable
from typing import Any, Final

from dynacache.cli.backup.cluster import Cluster
from dynacache.core.security.grants import parse_grant
from dynacache.errors import InvalidRequest

_DESCRIPTION: Final = ("id", "source", "created_ms")
"""Fields of the report that are not part of a token."""


def read_tokens(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the cluster's tokens.

    Tokens from a file are left out, and so is one that any node knows to be revoked.
    """
    reports = [cluster.client.report("tokens", "hashes"), *cluster.reports("tokens", "hashes").values()]
    rows = [row for report in reports for row in report["tokens"] if row["source"] == "cluster"]
    ids = {row["id"] for row in rows} - {row["id"] for report in reports for row in report["revoked"]}
    found = {row["id"]: row for row in rows if row["id"] in ids}
    return [{name: value for name, value in found[each].items() if name not in _DESCRIPTION} for each in sorted(found)]


def restore_tokens(cluster: Cluster, tokens: Iterable[dict[str, Any]]) -> tuple[list[str], list[str], list[str]]:
    """Create tokens. Return the names of those that are valid now, of those revoked since, and why others failed."""
    valid = []
    revoked = []
    problems = []
    for fields in tokens:
        try:
            grant = parse_grant(fields)
            cluster.client.command("token_create", grant.to_map())
            valid.append(grant.name)
        except InvalidRequest as error:
            name = ascii(fields.get("name"))[1:-1][:80]
            if "was revoked" in str(error):
                revoked.append(name)
            else:
                problems.append(f"token {name} was not restored: {error}")
    return sorted(valid), sorted(revoked), problems
