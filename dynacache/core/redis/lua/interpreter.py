"""Runs scripts in one Lua 5.1 state, inside the sandbox of ``sandbox.lua``.

Lua reports a failed allocation with a jump that must not cross Python's frames. So its memory limit is lifted whenever
Python touches the state, and `Budget` counts what is built meanwhile. For the same reason no exception passes through
Lua: it is kept here, the script is halted, and it is raised afterwards.

These are the rare differences from Redis 7.0:

- There is no ``getfenv``, ``setfenv``, ``string.dump`` or ``redis.acl_check_cmd``. ``cjson`` has only ``encode``,
  ``decode`` and ``null``, and ``cmsgpack`` only ``pack`` and ``unpack``. ``pairs`` does not list a library's functions.
- A function that uses ``...`` can name at most three other parameters (``varargs``).
- The RESP3 types boolean and big number are returned as an integer and a string.
- NaN, and ``-0`` as a table key, lose their sign when they leave Lua.
"""

import re
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Final, NamedTuple

from lupa.lua51 import LuaError as LuaFailure
from lupa.lua51 import LuaRuntime

from dynacache.core.redis.lua import binary, encodings, varargs
from dynacache.core.redis.lua.budget import Budget
from dynacache.core.redis.lua.conversions import single_line, to_reply
from dynacache.core.redis.lua.helpers import HELPERS, Call, Run
from dynacache.core.redis.lua.sources import Source
from dynacache.core.redis.lua.values import Arguments, LuaError, LuaValue, Results, to_int64, type_of
from dynacache.core.redis.replies import CommandError, Reply

COMPILED_LIMIT_BYTES: Final = 1024 * 1024
"""The limit on the source size of all scripts that are kept compiled."""
BRANCHES_LIMIT: Final = 10_000
"""The limit on branch keywords. Lua's compiler cannot be interrupted, and takes quadratic time for a chain of them."""

_BRANCH: Final = re.compile(rb"\b(?:and|or|elseif|break)\b")
_SCRIPT_BYTES: Final = 512
_GARBAGE_LIMIT_BYTES: Final = 1024 * 1024
_SLACK_BYTES: Final = 1024 * 1024
"""Room for what lupa allocates on the way back into Lua."""
_UNFINISHED: Final = object()
_FUNCTIONS: Final[dict[str, Callable[[Run, Arguments], LuaValue]]] = {
    **HELPERS,
    **binary.BIT,
    "struct.pack": binary.struct_pack,
    "struct.unpack": binary.struct_unpack,
    "struct.size": binary.struct_size,
    "cjson.encode": encodings.json_encode,
    "cjson.decode": encodings.json_decode,
    "cmsgpack.pack": encodings.msgpack_pack,
    "cmsgpack.unpack": encodings.msgpack_unpack,
}


class _Compiled(NamedTuple):
    function: LuaValue
    size_bytes: int


class _UncaughtError(NamedTuple):
    """An error that a script raised and did not catch."""

    text: str
    line: int


def _deny_attribute(target: object, name: object, is_setting: bool) -> str:
    raise AttributeError("scripts have no access to Python")


class Interpreter:
    """A node's Lua state."""

    def __init__(self) -> None:
        self._limit_bytes = 0
        self._run: Run | None = None
        self._outcome: object = _UNFINISHED
        """The reply of the running script, or its `_UncaughtError`."""
        self._failure: BaseException | None = None
        """The first Python exception during the run, which is raised once Lua has returned."""
        self._new_state()

    def _new_state(self) -> None:
        runtime = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_deny_attribute,
            unpack_returned_tuples=True,
            max_memory=0,
        )
        self._runtime = runtime
        self._null = runtime.globals()[b"newproxy"]()
        names = runtime.table_from([name.encode() for name in _FUNCTIONS])
        sandbox = self._load("sandbox.lua")
        patterns = self._load("patterns.lua")
        functions = sandbox(self._call_host, self._tick, patterns, self._null, names)
        self._compile, self._start, self._is_negative_zero = functions
        self._compiled: dict[bytes, _Compiled] = {}
        self._compiled_bytes = 0
        self._collected_bytes: int = runtime.get_memory_used()

    def _load(self, name: str) -> LuaValue:
        source = resources.files(__package__).joinpath(name).read_bytes()
        return self._runtime.globals()[b"loadstring"](source, b"=sandbox")

    def compile(self, script: Source) -> LuaValue:
        """Return a script's function, from an LRU cache if possible. Raises CommandError if it does not compile."""
        compiled = self._compiled.pop(script.sha, None)
        if compiled is None:
            compiled = _Compiled(self._compile_source(script.text), size_bytes=len(script.text) + _SCRIPT_BYTES)
            self._compiled_bytes += compiled.size_bytes
            self._evict_compiled()
        self._compiled[script.sha] = compiled
        return compiled.function

    def _evict_compiled(self) -> None:
        while self._compiled and self._compiled_bytes > COMPILED_LIMIT_BYTES:
            oldest_sha = next(iter(self._compiled))
            evicted = self._compiled.pop(oldest_sha)
            self._compiled_bytes -= evicted.size_bytes

    def _compile_source(self, source: bytes) -> LuaValue:
        if len(_BRANCH.findall(source)) > BRANCHES_LIMIT:
            raise CommandError(f"ERR a script can have at most {BRANCHES_LIMIT:,} of and, or, elseif and break")
        if source.startswith(b"#!"):
            source = b"--" + source  # as a comment, it keeps the line numbers
        function, reason = self._compile(source)
        self._collect_garbage()
        if function is False:
            raise CommandError(f"ERR Error compiling script (new function): {single_line(reason)}")
        if b"..." in source:
            self._check_varargs(function)
        return function

    def _check_varargs(self, function: LuaValue) -> None:
        dump = self._runtime.globals()[b"string"][b"dump"]
        line = varargs.unsafe_line(dump(function))
        if line:
            raise CommandError(
                f"ERR user_script:{line}: a function that uses ... can name only {varargs.PARAMETERS_LIMIT} parameters"
            )

    def run(
        self, script: Source, keys: Sequence[bytes], arguments: Sequence[bytes], call: Call, budget: Budget, seed: int
    ) -> Reply:
        """Return a script's reply, which is a `CommandError` if it raised one. ``seed`` is for ``math.random``.

        Raises `CommandError` if it does not compile, `LimitExceeded`, and whatever ``call`` raises.
        """
        function = self.compile(script)
        runtime = self._runtime
        self._run = Run(runtime, self._null, self._is_negative_zero, budget, call, seed)
        self._limit_bytes = runtime.get_memory_used() + budget.memory_bytes
        try:
            budget.available_bytes = budget.memory_bytes
            input_bytes = sum(map(len, keys)) + sum(map(len, arguments))
            budget.allocate(values=len(keys) + len(arguments), size_bytes=input_bytes)
            keys_table = runtime.table_from(keys)
            arguments_table = runtime.table_from(arguments)
            runtime.table()  # leaves a free reference for the table that lupa passes to `_call_host` under the limit
            runtime.set_max_memory(self._limit_bytes + _SLACK_BYTES)
            number = self._start(function, keys_table, arguments_table)
            if number is not None:
                self._outcome = to_int64(number)
        except LuaFailure:  # a limit was reached in the sandbox's own code, which has not cleaned up
            self._new_state()
        finally:
            runtime.set_max_memory(0)
            outcome = self._outcome
            failure = self._failure
            self._run = None
            self._outcome = _UNFINISHED
            self._failure = None
            self._collect_garbage()
        if failure is not None:
            try:
                raise failure
            finally:  # its traceback would keep the transaction's data alive in a cycle
                del failure
        if outcome is _UNFINISHED:
            raise budget.out_of_memory()
        if type(outcome) is _UncaughtError:
            return CommandError(f"{outcome.text} script: {script.sha.decode()}, on @user_script:{outcome.line}.")
        return outcome

    def _collect_garbage(self) -> None:
        if self._runtime.get_memory_used() > self._collected_bytes + _GARBAGE_LIMIT_BYTES:
            self._runtime.gccollect()
            self._collected_bytes = self._runtime.get_memory_used()

    def _record_failure(self, error: BaseException) -> None:
        if self._failure is None:
            self._failure = error

    # Callbacks from the sandbox

    def _tick(self, instructions: float) -> bool:
        """Charge a script's work, and return whether it may continue."""
        try:
            assert self._run is not None
            self._run.budget.spend(instructions)
            self._run.budget.check_time()
        except BaseException as error:
            self._record_failure(error)
        return self._failure is None

    def _call_host(self, name: bytes, count: int, table: LuaValue) -> tuple[bytes, LuaValue]:
        """Run a function that is written in Python, with the ``count`` arguments in ``table``.

        Return the kind of its result (``value``, ``values``, ``error`` or ``halt``) and the result.
        """
        runtime = self._runtime
        run = self._run
        runtime.set_max_memory(0)
        try:
            assert run is not None
            run.budget.available_bytes = self._limit_bytes - runtime.get_memory_used()
            by_index = dict(run.items(table, depth=0))
            values = [by_index.get(index) for index in range(1, count + 1)]
            kind, result = self._dispatch(run, Arguments(name.decode(), values))
            result_bytes = len(result) if type(result) is bytes else 0
            if runtime.get_memory_used() + result_bytes > self._limit_bytes:
                raise run.budget.out_of_memory()
        except BaseException as error:
            self._record_failure(error)
            kind = b"halt"
            result = None
        runtime.set_max_memory(max(self._limit_bytes, runtime.get_memory_used()) + _SLACK_BYTES)
        return kind, result

    def _dispatch(self, run: Run, arguments: Arguments) -> tuple[bytes, LuaValue]:
        if arguments.name == "return":
            returned = arguments.values[0]
            self._outcome = to_reply(run, returned, run.protocol)
            return b"value", None
        if arguments.name == "raise":
            raised, line = arguments.values
            self._outcome = _UncaughtError(_error_text(run, raised), line)
            return b"value", None
        try:
            result = _FUNCTIONS[arguments.name](run, arguments)
        except LuaError as error:
            return b"error", error.value
        if type(result) is Results:
            return b"values", self._runtime.table_from([len(result), *result])
        return b"value", result


def _error_text(run: Run, raised: LuaValue) -> str:
    """Return the text of the value that a script raised, which is a string or a table with the field ``err``."""
    if type_of(raised) == "table":
        fields = dict(run.items(raised, depth=0))
        raised = fields.get(b"err")
    return single_line(raised) if type(raised) is bytes else "ERR unknown error"
