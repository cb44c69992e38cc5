"""The Redis commands that a node has recently refused, by name, with the last client of each.

A client can send any word as a command. So the table is bounded, keeps no arguments, and escapes what it keeps.
"""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.formatting import format_duration

COMMANDS_LIMIT: Final = 64
"""Further commands share the row `OTHER`."""
OTHER: Final = "(other)"
"""No command has this name, because their names are in upper case."""
REPLACED_AFTER_S: Final = 60.0
"""When there is no room, a new command replaces one that has been quiet for this long."""
REPORTED_S: Final = 3600.0
NOTES_LIMIT: Final = 10
"""The most commands that ``cluster status`` describes in text."""

_NAME_LIMIT_BYTES: Final = 40
_SPECIAL: Final = re.compile(rb"[^!-~]|[,:=`\\]")
"""What is not printable ASCII, or has a meaning in ``INFO`` or in the dashboard's sentences."""


def escaped(name: bytes) -> str:
    """Return the beginning of a name that a client has chosen, as text that is safe in any output."""
    text = _SPECIAL.sub(lambda found: b"\\x%02x" % ord(found[0]), name[:_NAME_LIMIT_BYTES]).decode()
    return text + "..." if len(name) > _NAME_LIMIT_BYTES else text or '""'


class Refusal(NamedTuple):
    """What an operator learns about one refused command."""

    command: str
    """Its `escaped` name in upper case. That of a subcommand has the form ``CLIENT|PAUSE``."""
    reason: str
    address: str
    client_name: str
    """The `escaped` name of the connection or of its library, if it has one."""


class Tally(NamedTuple):
    """The refusals of one command."""

    last: Refusal
    last_s: float
    total: int


@attrs.define(eq=False)
class RefusedCommands:
    """The table of one node."""

    by_name: dict[str, Tally] = attrs.field(factory=dict, init=False)
    """The command that has been quiet for longest comes first."""

    def add(self, refusal: Refusal, now_s: float) -> None:
        """Count a refusal."""
        if refusal.command not in self.by_name and not self._make_room(now_s):
            refusal = refusal._replace(command=OTHER, reason="more commands than the table holds")
        earlier = self.by_name.pop(refusal.command, None)
        self.by_name[refusal.command] = Tally(refusal, now_s, earlier.total + 1 if earlier else 1)

    def report(self, now_s: float) -> list[dict[str, Any]]:
        """Return a row for each command that was refused recently."""
        return [
            {**tally.last._asdict(), "count": tally.total, "age_s": int(now_s - tally.last_s)}
            for tally in self.by_name.values()
            if now_s - tally.last_s < REPORTED_S
        ]

    def _make_room(self, now_s: float) -> bool:
        """Return whether there is room for another command, after dropping the quietest if necessary."""
        if len(self.by_name) < COMMANDS_LIMIT:
            return True
        name, quietest = next(iter(self.by_name.items()))
        if now_s - quietest.last_s < REPLACED_AFTER_S:
            return False
        del self.by_name[name]
        return True


def merge_refused_commands(reports: Mapping[str, Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return one row for each command, with a ``summary``. The most recent comes first, or else the most frequent."""
    merged: dict[str, dict[str, Any]] = {}
    rows = [row for _, report in sorted(reports.items()) for row in report.get("refused_commands", ())]
    for row in sorted(rows, key=lambda row: (row["age_s"], -row["count"])):
        latest = merged.setdefault(row["command"], {**row, "count": 0})
        latest["count"] += row["count"]
    return [{**row, "summary": _summary(row)} for row in merged.values()]


def refused_command_notes(rows: list[dict[str, Any]]) -> list[str]:
    """Return the notes of ``cluster status`` for the result of `merge_refused_commands`."""
    notes = [row["summary"] for row in rows[:NOTES_LIMIT]]
    if len(rows) > NOTES_LIMIT:
        notes.append(f"{len(rows) - NOTES_LIMIT} more refused commands are listed with --output json")
    return notes


def _summary(row: Mapping[str, Any]) -> str:
    client = f"{row['client_name']} at {row['address']}" if row["client_name"] else row["address"]
    age = format_duration(1000 * max(row["age_s"], 1))
    tally = f"{row['count']} so far, the last {age} ago from {client}"
    return f"the Redis command `{row['command']}` was refused: {row['reason']} ({tally})"
