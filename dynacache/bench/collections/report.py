"""The report of ``bench --types``."""

from collections.abc import Sequence
from typing import Any

import attrs

from dynacache.bench.collections.memory import MemberFigures
from dynacache.bench.collections.run import OURS, REDIS, TypesFigures
from dynacache.bench.collections.speed import SpeedFigures, Weight
from dynacache.cli.output import Result, Table

__all__ = ["types_report"]

_SPEED_COLUMNS = (
    *("type", "operation", "members", "dynacache/s", "Redis/s", "ratio", "lowest-highest"),
    *("request B", "reply B", "replication B", "Redis: request B", "reply B", "replication B"),
)
_MEMBER_COLUMNS = (
    *("type", "members", "resident B/member", "accounted B/member", "Redis B/member"),
    *("tombstone B", "left after grace period"),
)


def types_report(figures: TypesFigures) -> Result:
    """The report."""
    settings = ", ".join(f"{name.replace('_', ' ')} {value}" for name, value in figures.settings.items() if value)
    tables = [
        Table(f"one client, {depth} requests at a time; {settings}", _SPEED_COLUMNS, tuple(map(_speed_row, found)))
        for depth, found in figures.speed.items()
    ]
    redis: Sequence[float | None] = figures.redis_members or [None] * len(figures.members)
    rows = tuple(_member_row(each, other) for each, other in zip(figures.members, redis, strict=True))
    tables.append(Table("overhead per member, including the collection's own", _MEMBER_COLUMNS, rows))
    left = [f"{each.type_name} of {each.size:,}" for each in figures.members if each.after_horizon]
    record: dict[str, Any] = {
        "settings": dict(figures.settings),
        "operations": [
            {"depth": depth} | attrs.asdict(each) for depth, found in figures.speed.items() for each in found
        ],
        "members": [attrs.asdict(each) | {"redis": other} for each, other in zip(figures.members, redis, strict=True)],
    }
    return Result(
        record,
        tables=tuple(tables),
        error=f"data remained after the tombstone grace period: {', '.join(left)}" if left else "",
        exit_code=1 if left else 0,
    )


def _speed_row(each: SpeedFigures) -> tuple[object, ...]:
    rate, ratio, theirs = each.rates[OURS], each.ratios.get(REDIS), each.rates.get(REDIS)
    return (
        each.type_name.replace("_", " "),
        each.operation,
        f"{each.size:,}",
        f"{rate.median:,.0f}",
        "-" if theirs is None else f"{theirs.median:,.0f}",
        "-" if ratio is None else f"{ratio.median:.2f}",
        "-" if ratio is None else f"{ratio.lowest:.2f}-{ratio.highest:.2f}",
        *_weight_cells(each.weights[OURS]),
        *_weight_cells(each.weights.get(REDIS)),
    )


def _weight_cells(weight: Weight | None) -> tuple[str, ...]:
    return ("-",) * 3 if weight is None else tuple(f"{part:.0f}" for part in attrs.astuple(weight))


def _member_row(each: MemberFigures, redis: float | None) -> tuple[object, ...]:
    return (
        each.type_name.replace("_", " "),
        f"{each.size:,}",
        f"{each.resident:.1f}",
        f"{each.accounted:.1f}",
        "-" if redis is None else f"{redis:.1f}",
        f"{each.removed:.0f}",
        each.after_horizon,
    )
