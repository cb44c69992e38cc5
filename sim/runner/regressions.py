"""Stores a scenario that once violated an invariant as JSON, with one line per operation and fault for diffs.

The file holds every option, operation and fault, because a seed alone would silently mean another run once a draw
or a default changes. Only message delays still depend on the seed.
"""

import json
from typing import Any

import attrs

from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..workload.operations import Operation, value_of
from .run import Scenario

_PARTS = ("invariant", "found", "fixed_by", "options", "operations", "faults")

_BYTES = frozenset({"tag", "pattern", "prefix", "namespace"})
"""Operation arguments that are bytes, other than values."""
_FORMER_PATHS = {"direct_writes": False, "compiled_loop": False}
"""The paths on which a scenario has failed whose file does not name them."""


@attrs.frozen
class Regression:
    """One stored scenario."""

    invariant: str
    """The one that was violated."""
    found: str
    """What it showed, in one sentence."""
    fixed_by: str
    """The pytest id of the test for the fix, or empty."""
    scenario: Scenario


def file_name(regression: Regression) -> str:
    """Return the name of its file: seed and invariant."""
    return f"seed-{regression.scenario.options.seed}-{regression.invariant.lower()}.json"


def dumps(regression: Regression) -> str:
    """Return it as JSON text."""
    scenario = regression.scenario
    values: dict[str, Any] = {
        "invariant": regression.invariant,
        "found": regression.found,
        "fixed_by": regression.fixed_by,
        "options": attrs.asdict(scenario.options),
    }
    lists = {
        "operations": [_operation_row(operation) for operation in scenario.operations],
        "faults": [[fault.at_s, fault.kind, fault.arguments] for fault in scenario.faults],
    }
    parts = [f"  {json.dumps(name)}: {json.dumps(value)}" for name, value in values.items()]
    for name, rows in lists.items():
        lines = ",\n".join(f"    {json.dumps(row)}" for row in rows)
        parts.append(f"  {json.dumps(name)}: [\n{lines}\n  ]" if rows else f"  {json.dumps(name)}: []")
    return "{\n" + ",\n".join(parts) + "\n}\n"


def loads(text: str) -> Regression:
    """Parse a regression. Raises ValueError with the reason."""
    read = json.loads(text)
    if not isinstance(read, dict) or sorted(read) != sorted(_PARTS):
        got = sorted(read) if isinstance(read, dict) else type(read).__name__
        raise ValueError(f"regression: got {got}, expected an object of {', '.join(_PARTS)}")
    try:
        operations = tuple(_operation(*row) for row in read["operations"])
        faults = tuple(Fault(*row) for row in read["faults"])
    except TypeError as error:
        raise ValueError(f"regression: a row has another length than expected: {error}") from error
    scenario = Scenario(_options(read["options"]), operations, faults)
    return Regression(read["invariant"], read["found"], read["fixed_by"], scenario)


def _options(given: dict[str, Any]) -> Options:
    """Return the options. Those missing from the file have their defaults, apart from the paths."""
    names = [field.name for field in attrs.fields(Options)]
    for name in given:
        if name not in names:
            raise ValueError(f"regression: got option {name!r}, expected some of {', '.join(names)}")
    values: dict[str, Any] = {name: tuple(value) if isinstance(value, list) else value for name, value in given.items()}
    return Options(**(_FORMER_PATHS | values))


def _operation_row(operation: Operation) -> list[Any]:
    """Return an operation as a list. A value that follows from its number is stored as its size."""
    arguments = dict(operation.arguments)
    value = arguments.get("value")
    if isinstance(value, bytes):
        if value == value_of(operation.number, len(value)):
            del arguments["value"]
            arguments["value_bytes"] = len(value)
        else:
            arguments["value"] = value.decode("latin-1")
    for name in _BYTES & set(arguments):
        arguments[name] = arguments[name].decode("latin-1")
    if "tags" in arguments:
        arguments["tags"] = [tag.decode("latin-1") for tag in arguments["tags"]]
    if "given" in arguments:
        arguments["given"] = _told(arguments["given"])
    key = operation.key.decode("latin-1")
    return [operation.number, operation.at_s, operation.client, operation.kind.value, key, arguments]


def _operation(number: int, at_s: float, client: int, kind: str, key: str, arguments: dict[str, Any]) -> Operation:
    arguments = dict(arguments)
    if "value_bytes" in arguments:
        arguments["value"] = value_of(number, arguments.pop("value_bytes"))
    elif "value" in arguments:
        arguments["value"] = arguments["value"].encode("latin-1")
    for name in _BYTES & set(arguments):
        arguments[name] = arguments[name].encode("latin-1")
    if "tags" in arguments:
        arguments["tags"] = [tag.encode("latin-1") for tag in arguments["tags"]]
    if "given" in arguments:
        arguments["given"] = _meant(arguments["given"])
    return Operation(number, at_s, client, OperationKind(kind), key.encode("latin-1"), arguments)


def _told(given: Any) -> Any:
    """Encode a call's arguments, with bytes as an object that holds their text."""
    if isinstance(given, bytes):
        return {"bytes": given.decode("latin-1")}
    return [_told(each) for each in given] if isinstance(given, list) else given


def _meant(told: Any) -> Any:
    if isinstance(told, dict):
        return told["bytes"].encode("latin-1")
    return [_meant(each) for each in told] if isinstance(told, list) else told
