"""The library ``redis``, and ``math.random``: the functions that have state during a run."""

import hashlib
from collections.abc import Callable
from typing import Final

from lupa.lua51 import LuaRuntime

from dynacache.core.redis.lua.budget import Budget
from dynacache.core.redis.lua.conversions import from_reply
from dynacache.core.redis.lua.values import Arguments, LuaError, LuaValue, Results, Tables, to_int64, type_of
from dynacache.core.redis.replies import CommandError, Reply, score_text

Call = Callable[[list[bytes]], Reply]
"""Runs a command and returns its reply, which may be a `CommandError`. An exception aborts the script."""

COMMAND_INSTRUCTIONS: Final = 1_000
"""The instructions that are charged for each Redis command."""
_RANDOM_END: Final = 2**31 - 1
_STRING_LIKE_TYPES: Final = ("string", "number")


class Run(Tables):
    """The state of one execution of a script."""

    def __init__(
        self, runtime: LuaRuntime, null: LuaValue, is_negative_zero: LuaValue, budget: Budget, call: Call, seed: int
    ) -> None:
        super().__init__(runtime, null, is_negative_zero, budget)
        self.call = call
        self.protocol = 2
        self.random_state = seed


def _error_table(run: Run, text: str) -> LuaValue:
    return run.to_lua({b"err": b"ERR " + text.encode()})


def _usage_error(run: Run, text: str) -> LuaError:
    return LuaError(_error_table(run, text))


def _run_command(run: Run, arguments: Arguments) -> Reply:
    values = arguments.values
    if not values:
        return CommandError("ERR Please specify at least one argument for this redis lib call")
    if not all(type_of(value) in _STRING_LIKE_TYPES for value in values):
        return CommandError("ERR Lua redis lib command arguments must be strings or integers")
    run.budget.spend(COMMAND_INSTRUCTIONS)
    words = [value if type(value) is bytes else score_text(value) for value in values]
    return run.call(words)


def _call(run: Run, arguments: Arguments) -> LuaValue:
    reply = _run_command(run, arguments)
    value = run.to_lua(from_reply(reply, run.protocol))
    if isinstance(reply, CommandError):
        raise LuaError(value)
    return value


def _pcall(run: Run, arguments: Arguments) -> LuaValue:
    reply = _run_command(run, arguments)
    return run.to_lua(from_reply(reply, run.protocol))


def _only_string(arguments: Arguments) -> bytes | None:
    """Return the argument if there is exactly one and it is a string."""
    if len(arguments.values) != 1:
        return None
    (value,) = arguments.values
    return value if type(value) is bytes else None


def _error_reply(run: Run, arguments: Arguments) -> LuaValue:
    text = _only_string(arguments)
    if text is None:
        return _error_table(run, "wrong number or type of arguments")
    message = text.removeprefix(b"-")
    code = b"ERR"
    if b" " in message:
        code, _, message = message.partition(b" ")
    return run.to_lua({b"err": code + b" " + message.strip(b"\r\n")})


def _status_reply(run: Run, arguments: Arguments) -> LuaValue:
    text = _only_string(arguments)
    if text is None:
        return _error_table(run, "wrong number or type of arguments")
    return run.to_lua({b"ok": text})


def _sha1hex(run: Run, arguments: Arguments) -> bytes:
    if len(arguments.values) != 1:
        raise _usage_error(run, "wrong number of arguments")
    (value,) = arguments.values
    text = arguments.string(0) if type_of(value) in _STRING_LIKE_TYPES else b""
    return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()


def _log(run: Run, arguments: Arguments) -> Results:
    """Check the arguments and drop the text, so that a client cannot write to the node's log."""
    if len(arguments.values) < 2:
        raise _usage_error(run, "redis.log() requires two arguments or more.")
    level, *_texts = arguments.values
    if type_of(level) != "number":
        raise _usage_error(run, "First argument must be a number (log level).")
    if not 0 <= to_int64(level) <= 3:
        raise _usage_error(run, "Invalid debug level.")
    return Results()


def _setresp(run: Run, arguments: Arguments) -> Results:
    if len(arguments.values) != 1:
        raise _usage_error(run, "redis.setresp() requires one argument.")
    (protocol,) = arguments.values
    if protocol not in (2, 3):
        raise _usage_error(run, "RESP version must be 2 or 3.")
    run.protocol = protocol
    return Results()


def _set_repl(run: Run, arguments: Arguments) -> Results:
    """Every write is replicated, whatever the script asks for."""
    if len(arguments.values) != 1:
        raise _usage_error(run, "redis.set_repl() requires one argument.")
    return Results()


def _random(run: Run, arguments: Arguments) -> float:
    """Draw with POSIX's ``lrand48``, which gives Redis's sequence after ``math.randomseed``."""
    run.random_state = (run.random_state * 0x5DEECE66D + 0xB) % 2**48
    fraction = (run.random_state >> 17) % _RANDOM_END / _RANDOM_END
    bounds = [to_int64(arguments.number(index)) for index in range(len(arguments.values))]
    if len(bounds) > 2:
        raise LuaError("wrong number of arguments")
    if not bounds:
        return fraction
    lowest = bounds[0] if len(bounds) == 2 else 1
    highest = bounds[-1]
    if lowest > highest:
        raise arguments.error(len(bounds) - 1, "interval is empty")
    return float(int(fraction * (highest - lowest + 1)) + lowest)


def _randomseed(run: Run, arguments: Arguments) -> Results:
    """Seed the generator as POSIX's ``srand48`` does."""
    seed = to_int64(arguments.number(0)) % 2**32
    run.random_state = (seed << 16) | 0x330E
    return Results()


HELPERS: Final[dict[str, Callable[[Run, Arguments], LuaValue]]] = {
    "redis.call": _call,
    "redis.pcall": _pcall,
    "redis.error_reply": _error_reply,
    "redis.status_reply": _status_reply,
    "redis.sha1hex": _sha1hex,
    "redis.log": _log,
    "redis.setresp": _setresp,
    "redis.set_repl": _set_repl,
    "redis.replicate_commands": lambda run, arguments: True,
    "redis.breakpoint": lambda run, arguments: False,
    "redis.debug": lambda run, arguments: Results(),
    "math.random": _random,
    "math.randomseed": _randomseed,
}
