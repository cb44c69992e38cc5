"""The flags that fix options of a seed."""

from collections.abc import Collection
from typing import Annotated, Any

import attrs
import cyclopts

from dynacache.common.parsing import parse_level
from dynacache.errors import InvalidOption
from dynacache.types import Level

from ..faults.schedule import FAULT_KINDS
from ..faults.values import choices
from ..options import Options
from ..workload import single_faults

_LEVELS = ("write_level", "read_level")
_CHOICES: dict[str, Collection[str]] = {"fault_kinds": sorted(FAULT_KINDS), "single_faults": single_faults.KINDS}


@cyclopts.Parameter(name="*")
@attrs.frozen
class Fixed:
    """Options that are fixed instead of drawn from the seed."""

    nodes: Annotated[int | None, cyclopts.Parameter(help="Number of nodes, 3 to 9.")] = None
    duration_s: Annotated[float | None, cyclopts.Parameter(help="Virtual seconds of workload and faults.")] = None
    operations_per_s: Annotated[float | None, cyclopts.Parameter(help="Operations per virtual second.")] = None
    replication_factor: Annotated[int | None, cyclopts.Parameter(help="Replicas per key.")] = None
    write_level: Annotated[str | None, cyclopts.Parameter(help="one, quorum, strict_quorum or all; or 1 to 4.")] = None
    read_level: Annotated[str | None, cyclopts.Parameter(help="Same values as --write-level.")] = None
    faults: Annotated[bool, cyclopts.Parameter(help="Inject faults.")] = True
    set: Annotated[tuple[str, ...], cyclopts.Parameter(help="Set any option, as name=value; repeatable.")] = ()

    def values(self) -> dict[str, Any]:
        """Return the fixed options by name. Raises InvalidOption for an invalid name or value."""
        given = {"nodes", "duration_s", "operations_per_s", "replication_factor", "write_level", "read_level"}
        values = {name: getattr(self, name) for name in sorted(given) if getattr(self, name) is not None}
        values |= {name: _level(values[name], f"--{name.replace('_', '-')}") for name in _LEVELS if name in values}
        if not self.faults:
            values |= {"fault_kinds": (), "loss_rate": 0.0, "duplicate_rate": 0.0, "reorder_rate": 0.0}
        for text in self.set:
            name, _, value = text.partition("=")
            values[name] = _parsed(name, value)
        return values


def _parsed(name: str, text: str) -> Any:
    """Read a value as the option's type."""
    default = {field.name: field.default for field in attrs.fields(Options)}
    if name not in default:
        raise InvalidOption(f"--set: got {name!r}, expected one of {', '.join(default)}")
    kind: Any = type(default[name])
    if name in _LEVELS:
        return _level(text, f"--set {name}")
    if kind is tuple:
        return _listed(name, text)
    try:
        if kind is bool:
            return {"true": True, "false": False}[text.lower()]
        return kind(text)
    except (KeyError, ValueError) as error:
        raise InvalidOption(f"--set {name}: got {text!r}, expected a {kind.__name__}") from error


def _level(text: str, option: str) -> int:
    by_number = {str(level.value): level for level in Level}
    return parse_level(by_number.get(text.strip(), text), option).value


def _listed(name: str, text: str) -> tuple[str, ...]:
    items = tuple(text.replace(",", " ").split())
    for item in items:
        if name in _CHOICES and item not in _CHOICES[name]:
            raise InvalidOption(f"--set {name}: got {item!r:.80}, expected {choices(item, _CHOICES[name])}")
    return items
