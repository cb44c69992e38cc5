"""Describes faults in plain words."""

from typing import Any

from .kinds import KINDS
from .schedule import Fault

_DAY_S = 86_400


def seconds(value_s: float) -> str:
    """Format a duration with about three digits."""
    if 0 < abs(value_s) < 0.9995:
        return f"{value_s * 1000:.3g} ms"
    if value_s >= 2 * _DAY_S:
        return f"{round(value_s / _DAY_S, 2):g} days"
    return f"{round(value_s, 2):g} s"


def counted(count: int, noun: str) -> str:
    """Return "1 node" or "2 nodes"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def effect_of(fault: Fault, node: str = "") -> str:
    """Say what a fault does. ``node`` stands for the nodes of several such faults."""
    shown = {name: _shown(name, value) for name, value in fault.arguments.items()}
    return KINDS[fault.kind].effect.format(**shown | ({"node": node} if node else {}))


def described(fault: Fault) -> str:
    """Say when a fault begins, how long it lasts and what it does."""
    length = KINDS[fault.kind].length
    begin = "during startup" if fault.at_s < 0 else f"at {seconds(fault.at_s)}"
    lasting = f" for {seconds(fault.arguments[length])}" if length else ""
    return f"{begin}{lasting}: {effect_of(fault)} ({fault.kind})"


def _shown(name: str, value: Any) -> str:
    if name == "sides":
        return " | ".join(", ".join(side) for side in value)
    if isinstance(value, list | tuple):
        return ", ".join(value) or "no node"
    if name == "rate":
        return f"{value * 100:.3g}%"
    if name == "limit_bytes":
        return counted(value, "byte")
    if name == "parts_per_million":
        return f"{value:g} ppm"
    if name.endswith("_ms"):
        return seconds(value / 1000)
    return seconds(value) if name.endswith("_s") else str(value)
