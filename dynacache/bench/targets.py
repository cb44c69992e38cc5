"""Targets that a benchmark must meet. A missed target makes the exit code 1."""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from dynacache.cli.output import Result, Table

__all__ = ["Target", "with_targets"]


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
    """Build a benchmark's result, with a table of its targets last."""
    rows = tuple((each.label, f"{each.figure:g}", f"{each.limit:g}", "yes" if each.met else "NO") for each in targets)
    missed = [f"{each.label}: {each.figure:g}, target at most {each.limit:g}" for each in targets if not each.met]
    promises = [{"name": each.name, "figure": each.figure, "limit": each.limit, "kept": each.met} for each in targets]
    return Result(
        {**record, "promises": promises},
        tables=(*tables, Table("", ("target", "measured", "limit", "met"), rows)),
        error="\n".join(missed),
        exit_code=1 if missed else 0,
    )
