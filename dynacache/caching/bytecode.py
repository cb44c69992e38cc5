"""Everything that is read from the bytecode of the application's functions. It changes between Python versions."""

import contextlib
import dis
import inspect
from collections.abc import Sequence
from types import CodeType
from typing import Any

from dynacache.caching.annotations import cells_of


def assigned_attributes(code: CodeType) -> list[str]:
    """Return the names of the attributes that code sets."""
    return [step.argval for step in dis.get_instructions(code) if step.opname == "STORE_ATTR"]


def assigned_cells(code: CodeType) -> set[str]:
    """Return the variables that code sets and shares with enclosing or nested functions."""
    return {step.argval for step in dis.get_instructions(code) if step.opname == "STORE_DEREF"}


def contents_of(code: CodeType) -> tuple[Any, ...]:
    """Return instructions, names and constants, without the file and line numbers. They are equal in any process."""
    return code.co_code, code.co_names, list(map(_constant, code.co_consts))


def _constant(value: object) -> object:
    if isinstance(value, CodeType):
        return contents_of(value)
    return sorted(map(ascii, value)) if isinstance(value, frozenset) else ascii(value)


def forwards_arguments(wrapper: Any) -> bool:
    """Return whether each use of the wrapped function in a wrapper is a call like ``function(*args, **kwargs)``."""
    callees = set()
    for name, cell in cells_of(wrapper).items():
        with contextlib.suppress(ValueError):  # not assigned yet
            if cell.cell_contents is wrapper.__wrapped__:
                callees.add(name)
    code = wrapper.__code__
    named = list(code.co_varnames[: code.co_argcount])
    rest = inspect.getargs(code).varargs
    steps = list(dis.get_instructions(code))
    assigned = {_operands(step)[0] for step in steps if step.opname.startswith(("STORE_FAST", "STORE_DEREF"))}
    uses = [steps[at + 1 :] for at, step in enumerate(steps) if step.opname == "LOAD_DEREF" and step.argval in callees]
    calls = [use for use in uses if use[0].opname != "LOAD_ATTR"]  # reading function.__name__ is harmless
    return bool(calls) and rest not in assigned and all(_passes_on(call, named, rest) for call in calls)


def _passes_on(steps: Sequence[dis.Instruction], named: list[str], rest: str | None) -> bool:
    """Return whether instructions call what was loaded before them with the positional arguments ``named, *rest``."""
    loaded: list[Any] = []
    for step in steps:
        if step.opname.startswith("LOAD_"):
            loaded += _operands(step)
        elif step.opname == "CALL":
            return rest is None and loaded == named and step.arg == len(named)
        elif step.opname in ("BUILD_LIST", "BUILD_TUPLE") and step.arg != len(named):
            return False
        elif step.opname in ("BUILD_MAP", "CALL_FUNCTION_EX"):
            return loaded == ([*named, rest] if rest else named)
    return False


def _operands(step: dis.Instruction) -> tuple[Any, ...]:
    """Return the names or constants of an instruction. From Python 3.13, one instruction can name two variables."""
    return step.argval if isinstance(step.argval, tuple) else (step.argval,)
