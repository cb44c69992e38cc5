"""Names keys, prefixes and rates in the tables of diagnostic commands."""

from typing import Any

from dynacache.cli.output import format_key
from dynacache.common.namespaces.names import namespace_of, user_key
from dynacache.core.observability.prefixes import is_function


def split_qualified(field: str, qualified: bytes) -> dict[str, Any]:
    """Split a key or prefix, as nodes store it, into the application's part and the namespace."""
    return {field: user_key(qualified), "namespace": namespace_of(qualified) if qualified else ""}


def in_namespace(namespace: str, label: str) -> str:
    """Put the name of a namespace before a label, unless it is the default one."""
    return f"{namespace}/{label}" if namespace else label


def prefix_label(prefix: bytes) -> str:
    """Name the keys that have a prefix."""
    if is_function(prefix):
        return f"{format_key(prefix)}...)"
    return format_key(prefix) or "(no prefix)"


def format_rate(per_s: float) -> str:
    """Format events per second. Only a rate of nothing is shown as 0."""
    if per_s >= 100 or not per_s:
        return f"{per_s:,.0f}"
    return f"{per_s:.1f}" if per_s >= 1 else f"{max(per_s, 0.01):.2f}"
