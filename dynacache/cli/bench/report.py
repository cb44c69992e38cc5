"""Results of benchmarks: tables of their JSON records, and targets. A missed target makes the exit code 1."""

import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import attrs

from dynacache.cli.output import Result, Table, format_cell

Record = dict[str, Any]


def log(text: str) -> None:
    """Report progress on standard error."""
    print(text, file=sys.stderr, flush=True)


def table(title: str, records: Iterable[Mapping[str, Any]]) -> Table:
    """Tabulate records, with a column for each field."""
    records = list(records)
    names = list(dict.fromkeys(name for record in records for name in record))
    rows = tuple(tuple(_cell(record.get(name)) for name in names) for record in records)
    return Table(title, tuple(name.replace("_per_s", "/s").replace("_", " ") for name in names), rows)


def _cell(value: object) -> str:
    if isinstance(value, list | tuple):
        return ", ".join(map(_cell, value))
    if isinstance(value, int | float) and not isinstance(value, bool):
        return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.4g}"
    return str(format_cell(value))


def describe(settings: Mapping[str, Any]) -> str:
    """Format settings for a title."""
    return ", ".join(f"{name.replace('_', ' ')} {value}" for name, value in settings.items() if value is not None)


def with_errors(record: Mapping[str, Any], tables: Sequence[Table], errors: Sequence[str]) -> Result:
    """Build a result that fails if there are errors."""
    return Result(record, tables=tuple(tables), error="\n".join(errors), exit_code=1 if errors else 0)


@attrs.frozen
class Target:
    """An upper limit on a measured figure."""

    name: str
    """Identifies the target in JSON output, so it must not change."""
    figure: float
    limit: float
    label: str = attrs.field(default=attrs.Factory(lambda self: self.name, takes_self=True))
    """Shown in tables and errors."""

    @property
    def met(self) -> bool:
        """Whether the figure is within the limit."""
        return self.figure <= self.limit


def with_targets(record: Mapping[str, Any], tables: Sequence[Table], targets: Sequence[Target]) -> Result:
    """Build a result that fails if a target is missed, with a table of the targets last."""
    rows = [{"target": each.label, "measured": each.figure, "limit": each.limit, "met": each.met} for each in targets]
    missed = [f"{each.label}: {each.figure:g}, target at most {each.limit:g}" for each in targets if not each.met]
    promises = [{"name": each.name, "figure": each.figure, "limit": each.limit, "kept": each.met} for each in targets]
    return with_errors({**record, "promises": promises}, [*tables, table("", rows)], missed)
