"""`dynacache tokens`. A token is drawn here, and only its hash leaves this process."""

import contextlib
import json
import os
import re
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import App, Parameter

from dynacache.cli.command import Context, cluster_command
from dynacache.cli.members import report_from_all
from dynacache.cli.options import Repeated
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table
from dynacache.common.text_files import read_text
from dynacache.common.tls.files import editing, replace_file
from dynacache.common.wire.credentials import format_token, is_token, token_id, verifier_of
from dynacache.core.security.grants import Grant, parse_grant
from dynacache.errors import InvalidRequest
from dynacache.server.credential_files import read_token_file

_File = Annotated[Path | None, Parameter(help="Work on this file for `serve --tokens-file`, without connecting.")]

app = App(name="tokens")


@app.command
@cluster_command
def create(
    context: Context,
    name: str,
    *,
    role: Literal["read", "write", "admin"],
    namespace: Annotated[Repeated, Parameter(name=["--namespace", "-n"])] = (),
    prefix: Repeated = (),
    file: _File = None,
) -> Result:
    """Create a token and print it. It cannot be shown again.

    Parameters
    ----------
    name
        Identifies the token in listings and logs.
    role
        Write includes read, and admin includes both.
    namespace
        Limit it to these namespaces; repeatable, and . is the default namespace. Default: all.
    prefix
        Limit it to keys that begin with this text; repeatable. Default: all keys.
    """
    token = format_token(os.urandom(32))
    namespaces = [part.strip() for each in namespace for part in each.split(",")]
    limits = {"namespaces": namespaces, "prefixes": list(prefix)}
    grant = parse_grant({"name": name, "role": role, "hash": verifier_of(token).hex(), **limits})
    if file is None:
        context.client.command("token_create", grant.to_map())
    else:
        _add_to_file(file, grant)
    return Result({"token": token, "id": grant.id, **grant.describe()}, text=token)


@app.command(name="list")
@cluster_command
def list_all(context: Context, *, file: _File = None) -> Result:
    """List the tokens that are valid on any node."""
    rows, notes = _tokens(context) if file is None else ([_row(each) for each in read_token_file(file)], [])
    cells = tuple(
        (
            *(row["name"], row["id"], row["role"]),
            " ".join(each or "." for each in row["namespaces"]) or "(all)",
            " ".join(row["prefixes"]) or "(all)",
            row["source"],
        )
        for row in rows
    )
    table = Table("", ("name", "id", "role", "namespaces", "prefixes", "source"), cells)
    return Result({"tokens": rows}, tables=(table,), notes=tuple(notes))


@app.command
@cluster_command
def revoke(context: Context, name: str, *, file: _File = None) -> Result:
    """Revoke a token, and close the connections that use it.

    Exits with 3 if there is no such token, and with 5 if a node has not confirmed the revocation. It is safe to repeat.

    Parameters
    ----------
    name
        The token's name or id, or the token itself.
    """
    name = name.strip()
    name = token_id(verifier_of(name)) if is_token(name) else name
    rows = _revoke_in_cluster(context, name) if file is None else _remove_from_file(file, name)
    if not rows:
        return Result({"revoked": []}, error=f"no token has the name or id {name!r:.80}", exit_code=EXIT_NOT_FOUND)
    notes = []
    if file is None and any(row.get("source") == "file" for row in rows):
        notes = ["Also remove it from the token file, or it may be valid again after a restart of all nodes."]
    text = "\n".join(f"revoked {row['name']} ({row['id']})" for row in rows)
    return Result({"revoked": [row["id"] for row in rows]}, text=text, notes=tuple(notes))


def _revoke_in_cluster(context: Context, name: str) -> list[dict[str, Any]]:
    rows = [row for row in _tokens(context)[0] if name in (row["name"], row["id"])]
    rows = rows or [row for row in context.client.report("tokens")["revoked"] if name in (row["name"], row["id"])]
    for row in rows:
        context.client.command("token_revoke", {"token_id": row["id"]})
    return rows


def _add_to_file(file: Path, grant: Grant) -> None:
    with editing(file):
        grants = read_token_file(file) if file.exists() else []
        if any(each.name == grant.name for each in grants):
            raise InvalidRequest(f"a token named {grant.name} exists in {file}; revoke it or choose another name")
        before = read_text(file, str(file)).rstrip() if file.exists() else ""
        _write(file, f"{before}\n\n{_table(grant)}".lstrip(), [*grants, grant])


def _remove_from_file(file: Path, name: str) -> list[dict[str, Any]]:
    with editing(file):
        grants = read_token_file(file)
        removed = [each for each in grants if name in (each.name, each.id)]
        if removed:
            tables = re.split(r"(?m)^(?=[ \t]*\[\[)", read_text(file, str(file)))
            kept = [table for table in tables if not any(each.verifier.hex() in table.lower() for each in removed)]
            _write(file, "".join(kept), [each for each in grants if each not in removed])
    return [_row(each) for each in removed]


def _tokens(context: Context) -> tuple[list[dict[str, Any]], list[str]]:
    """Nodes may have different files, and one that was cut off may lack a change."""
    own = context.client.report("tokens")  # raises if the credential is not enough
    replies = report_from_all(context, "tokens")
    found = {row["id"]: row for report in (own, *replies.reports.values()) for row in report["tokens"]}
    return sorted(found.values(), key=lambda row: (row["name"], row["id"])), list(replies.error_notes())


def _row(grant: Grant) -> dict[str, Any]:
    return {"id": grant.id, **grant.describe(), "source": "file", "created_ms": None}


def _table(grant: Grant) -> str:
    """These JSON values are also TOML, which escapes one character more."""
    lines = (f"{name} = {json.dumps(value, ensure_ascii=False)}\n" for name, value in grant.to_map().items())
    return "[[token]]\n" + "".join(lines).replace("\x7f", "\\u007f")


def _write(path: Path, edited: str, grants: Sequence[Grant]) -> None:
    """Write the edited text, which keeps comments, if it holds exactly these tokens. Otherwise write them anew."""
    text = "\n".join(map(_table, grants))
    with contextlib.suppress(InvalidRequest, ValueError):
        if list(map(parse_grant, tomllib.loads(edited).get("token", ()))) == grants:
            text = edited
    replace_file(path, text.encode(), 0o644)
