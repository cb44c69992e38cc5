"""Reads secret files and token files. Errors never quote their content."""

import re
from pathlib import Path
from typing import Final

from dynacache.common.text_files import read_text, read_toml
from dynacache.common.wire.credentials import secret_in
from dynacache.core.security.grants import Grant, parse_grant
from dynacache.errors import InvalidOption, InvalidRequest

_ACCEPTED: Final = re.compile(r"accept(?:\s*[:=]\s*|\s+)(\S.*)", re.IGNORECASE)
_MARK: Final = r"(?:#|//|;|--|/\*|<!--|\{#|```)"
_COMMENT: Final = re.compile(rf"(?={_MARK})(?:.*[^\S\n].*|[\W_]+|\W+[a-z]+)")
_PLACEHOLDER: Final = re.compile(r"\$ANSIBLE_VAULT;.*|\$\{\w+\}|\{\{.*\}\}|<no value>")


def is_comment(secret: str) -> bool:
    """Return whether a secret is evidently a comment: a comment mark with words, or only punctuation.

    A generated password may begin with such a mark too, but has no spaces. What a deployment tool leaves when it does
    not fill in or decrypt the file counts as well.
    """
    return bool(_COMMENT.fullmatch(secret) or _PLACEHOLDER.fullmatch(secret))


def read_secrets(path: Path, option: str) -> tuple[str, ...]:
    """Return the first non-blank line of a file, followed by the secrets of its ``accept SECRET`` lines."""
    return read_secret_file(path, option)[0]


def read_secret_file(path: Path, option: str) -> tuple[tuple[str, ...], bool]:
    """Return a file's secrets, and whether its first line is a comment, such as a former secret behind a ``#``."""
    text = read_text(path, f"{option}: cannot read {path}")
    first = secret_in(text)
    others = [line.strip().decode() for line in text.encode().strip().split(b"\n")[1:]]
    if not first:
        raise InvalidOption(f"{option}: {path} is empty, expected a secret or token on its first line")
    accepted = [found[1] for line in others if (found := _ACCEPTED.fullmatch(line))]
    has_unused = any(line and not _ACCEPTED.fullmatch(line) and not re.match(_MARK, line) for line in others)
    return (first, *accepted), is_comment(first) or (has_unused and first.startswith("#"))


def read_token_file(path: Path) -> list[Grant]:
    """Return the tokens of a TOML file with one ``[[token]]`` table for each. Raises InvalidOption."""
    context = f"token file {path}"
    document = read_toml(path, f"{context}: expected a readable TOML file")
    tables = document.pop("token", [])
    if document or not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        raise InvalidOption(f"{context}: expected only [[token]] tables, as `dynacache tokens create --file` writes")
    grants: dict[str, Grant] = {}
    for number, table in enumerate(tables, 1):
        try:
            grant = parse_grant(table)
        except InvalidRequest as error:
            raise InvalidOption(f"{context}: token number {number}: {error}") from None
        if grants.setdefault(grant.id, grant) != grant:
            raise InvalidOption(f"{context}: token number {number} has the hash of an earlier one")
    return list(grants.values())
