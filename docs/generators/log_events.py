"""The events of a node's log. Their names, levels and fields are read from the calls that log them.

`log_events.toml` says what each one means. The generator fails if that file and the code name different events.
"""

import ast
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import attrs

import dynacache
from docs.generators.text import table
from dynacache.server.logs import LEVELS

_MEANINGS = Path(__file__).with_suffix(".toml")
_EVENT_NAME = re.compile(r"\w+\.[\w*]+")


@attrs.define
class _Event:
    levels: set[str] = attrs.field(factory=set)
    fields: list[str] = attrs.field(factory=list)
    has_other_fields: bool = False
    """Another function builds some of its fields."""


@attrs.frozen
class _Function:
    """The syntax of a function that may log."""

    tree: ast.AST

    def value_of(self, expression: ast.expr) -> ast.expr:
        """Return what was last assigned to a local variable above its use, or else the expression itself."""
        assigned = []
        for node in ast.walk(self.tree):
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value and node.lineno < expression.lineno:
                target = node.targets[0] if isinstance(node, ast.Assign) else node.target
                if ast.unparse(target) == ast.unparse(expression):
                    assigned.append(node.value)
        return max(assigned, key=lambda value: value.lineno, default=expression)

    def levels_of(self, expression: ast.expr) -> set[str]:
        """Return the levels that an expression can give."""
        nodes = ast.walk(self.value_of(expression))
        return {node.value for node in nodes if isinstance(node, ast.Constant) and node.value in LEVELS}

    def add_fields(self, event: _Event, mapping: ast.expr) -> None:
        """Add the keys of a dict to an event."""
        value = self.value_of(mapping)
        if not isinstance(value, ast.Dict):
            event.has_other_fields = True
            return
        for key, item in zip(value.keys, value.values, strict=True):
            if key is None:
                self.add_fields(event, item)
            else:
                event.fields.append(key.value)

    def add_call(self, event: _Event, call: ast.Call) -> None:
        """Read ``Note(name, fields, level)`` or ``note(name, level, **fields)``."""
        positions = ("name", "fields", "level") if ast.unparse(call.func) == "Note" else ("name", "level")
        arguments = dict(zip(positions, call.args, strict=False))
        for keyword in call.keywords:
            if keyword.arg in positions:
                arguments[keyword.arg] = keyword.value
            elif keyword.arg:
                event.fields.append(keyword.arg)
            else:
                self.add_fields(event, keyword.value)
        if "fields" in arguments:
            self.add_fields(event, arguments["fields"])
        event.levels |= self.levels_of(arguments["level"]) if "level" in arguments else {"info"}


def _names_of(expression: ast.expr) -> list[str]:
    """Return the events that a call's first argument can name. ``*`` stands for a part that is built at run time."""
    match expression:
        case ast.IfExp(body=first, orelse=second):
            return _names_of(first) + _names_of(second)
        case ast.JoinedStr(values=parts):
            name = "".join(part.value if isinstance(part, ast.Constant) else "*" for part in parts)
        case ast.Constant(value=str(name)):
            pass
        case _:
            return []
    return [name] if _EVENT_NAME.fullmatch(name) else []


def _functions() -> Iterator[_Function]:
    for path in sorted(Path(dynacache.__file__).parent.rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        if re.search(r"\b[Nn]ote\(", source):
            nodes = ast.walk(ast.parse(source))
            yield from (_Function(node) for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef))


def _logged_events() -> dict[str, _Event]:
    events: dict[str, _Event] = defaultdict(_Event)
    for function in _functions():
        for call in ast.walk(function.tree):
            if isinstance(call, ast.Call) and call.args and re.search(r"\b[Nn]ote$", ast.unparse(call.func)):
                for name in _names_of(call.args[0]):
                    function.add_call(events[name], call)
    return events


def log_events() -> Iterator[str]:
    """Yield the table of events in alphabetical order."""
    written = tomllib.loads(_MEANINGS.read_text(encoding="utf-8"))
    meanings, other_fields = written["meanings"], written["other_fields"]
    events = _logged_events()
    if differing := events.keys() ^ meanings.keys():
        raise ValueError(f"{_MEANINGS.name} and the code differ in the events {sorted(differing)}")
    if missing := {name for name, event in events.items() if event.has_other_fields} - other_fields.keys():
        raise ValueError(f"{_MEANINGS.name} lacks the other fields of {sorted(missing)}")
    rows = []
    for name, event in sorted(events.items()):
        levels = " or ".join(level for level in LEVELS if level in event.levels)
        fields = ", ".join(dict.fromkeys([*event.fields, *other_fields.get(name, ())]))
        rows.append([f"`{name}`", levels, fields, meanings[name]])
    yield from table(["Event", "Level", "Fields", "Meaning"], rows)


LISTS = {"log-events": log_events}
