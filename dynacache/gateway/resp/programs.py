"""Runs Redis commands inside a transaction, at the coordinator of their keys.

The handlers are those that a connection uses. Here their requests are answered at once from the transaction's working
copies, so nothing comes between the steps of a command, or between the commands of a ``MULTI``.

A program is ``[namespace, protocol, commands, watched]``, where ``watched`` has pairs of a key and its version. Its
result is ``[outcome, written keys]``. The outcome is the encoded replies, None if a watched key has changed, or the
text of an error that left everything unchanged. ``WATCH`` sends None for the versions, and gets the current ones.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from dynacache.coordinator.dispatch.key_order import size_of
from dynacache.coordinator.update.programs import Scope
from dynacache.errors import DynacacheError, InvalidRequest, TransactionTooLarge
from dynacache.events import Message
from dynacache.gateway.resp.client import Caller
from dynacache.gateway.resp.plans import Ask, Cost, Script, has_written, is_script, resume
from dynacache.gateway.resp.replies import CommandError, encode, reply_too_large, translated
from dynacache.gateway.resp.table import WRITE, Command, lookup
from dynacache.wire.messages import CALL, PUBLISH, RESULT

LANGUAGE: Final = "resp"
WORK_LIMIT: Final = 150_000
"""The members that one program may read. It runs in one turn, and this takes about a fifth of a second."""
WRITE_WORK: Final = 8
"""Writing a member takes as long as reading this many."""
_SMALL_WORK: Final = 2_048
_SMALL_BYTES: Final = 64 * 1024
"""A program that takes more than either of these waits for the next turn if the current one has done enough."""
_ONE_KEY_BYTES: Final = 2 * 1024 * 1024
"""A command on one key that reads and builds more is left to its connection, where it can wait without a timeout."""
_LISTS: Final = (list, tuple)
_TOO_LARGE: Final = "the script or transaction reads or changes too much at once; split it"


class Abandoned(Exception):
    """Ends a program without any effect. Its text is the error reply."""


class _TooLarge(Abandoned):
    """The commands may still run one by one."""


@dataclass(eq=False, slots=True)
class _Usage:
    now_ms: int = 0
    work: int = 0
    size_bytes: int = 0


@dataclass(eq=False, slots=True)
class Program(Caller):
    """One attempt at a transaction."""

    scope: Scope
    state: dict[str, Any]
    """What commands keep on this node from one program to the next."""
    _turn: _Usage
    """What earlier programs have used in this turn."""
    spent: dict[str, Any] = field(default_factory=dict, init=False)
    """What they have used of their own limits in this one."""
    written: dict[bytes, None] = field(default_factory=dict, init=False)
    has_one_key: bool = field(default=False, init=False)
    """It is a single command on one key, which is as safe step by step."""
    _is_loaded: bool = field(default=False, init=False)
    _writes: int = field(default=0, init=False)
    used: _Usage = field(default_factory=_Usage, init=False)

    def now_ms(self) -> int:
        """Return the time by which keys expire."""
        return self.scope.now_ms

    def call(self, words: Sequence[bytes], read_only: bool = False) -> Any:
        """Run a command for a script. Return its reply or its `CommandError`."""
        try:
            command = lookup(words)
        except CommandError as error:
            is_known = error.text.startswith("ERR wrong number")
            problem = "Wrong number of args calling Redis command" if is_known else "Unknown Redis command called"
            return CommandError(f"ERR {problem} from script")
        if "program" in command.flags or not is_allowed(command):
            return CommandError("ERR This Redis command is not allowed from script")
        if read_only and (WRITE in command.flags or "pubsub" in command.flags):
            return CommandError("ERR Write commands are not allowed from read-only scripts.")
        return self.execute(command, words)

    def execute(self, command: Command, words: Sequence[bytes]) -> Any:
        """Return a command's reply or error. One that fails after it has written abandons the program."""
        writes, namespace = self._writes, self.namespace
        try:
            plan = command.handler(self, *words[command.words :])
            if type(plan) is Ask:
                ask, plan = plan, self._ask(plan)
                if ask.fallback is not None and ask.needs_fallback(plan):
                    plan = ask.fallback()
            if is_script(plan):
                if WRITE in command.flags and not self._is_loaded:  # what it writes depends on what it reads
                    self.scope.load()
                    self._is_loaded = True
                plan = self._finish(plan)
        except CommandError as error:
            plan = error
        except DynacacheError as error:
            plan = translated(error)
        if "program" in command.flags:
            self.select(namespace)
        elif type(plan) is CommandError and self._writes > writes:
            raise Abandoned((plan if plan.cause is None else translated(plan.cause)).text)
        return plan

    def _finish(self, script: Script[Any]) -> Any:
        outcome = None
        try:
            while True:
                step, outcome = resume(script, outcome), None
                if type(step) is Ask:
                    outcome = self._ask(step)
                elif type(step) is Cost:
                    self._charge(step.items, step.size_bytes, WRITE_WORK * step.writes)
                else:
                    raise _TooLarge(_TOO_LARGE)
        except StopIteration as stop:
            return stop.value

    def _ask(self, ask: Ask) -> Any:
        return ask.outcome([self._request(request) for request in ask.requests])

    def _request(self, request: Message) -> Message:
        if request[0] == CALL and request[4] and type(request[4][0]) is list:
            self._charge(WRITE_WORK * _count(request), 0)
        reply = self.scope.run(request)
        is_write = has_written(request, reply) and request[0] != PUBLISH
        if is_write:
            self._writes += 1
            self.written[request[2]] = None
        members = len(reply[2]) if reply[0] == RESULT and type(reply[2]) is list else 0
        self._charge(WRITE_WORK + members * (WRITE_WORK if is_write else 1), size_of(reply))
        return reply

    def _charge(self, work: int, size_bytes: int, coming_work: int = 0) -> None:
        used, turn = self.used, self._turn
        used.work += work
        used.size_bytes += size_bytes
        limit_bytes = _ONE_KEY_BYTES if self.has_one_key else 2 * self.reply_limit_bytes
        if used.work + coming_work > WORK_LIMIT or used.size_bytes > limit_bytes:
            raise _TooLarge(_TOO_LARGE)
        is_large = used.work > _SMALL_WORK or used.size_bytes > _SMALL_BYTES
        if is_large and (turn.work > WORK_LIMIT // 4 or turn.size_bytes > self.reply_limit_bytes // 4):
            self.scope.postpone()


def _count(request: Message) -> int:
    """Return the number of members in the arguments of a call. Their scores and payload flags are numbers."""
    return sum(type(each) is bytes for each in request[4][0])


def is_allowed(command: Command) -> bool:
    """Return whether a command can run in a program."""
    return command.has_keys or "in_program" in command.flags


@dataclass(eq=False, slots=True)
class Interpreter:
    """Runs the programs of one node."""

    random: Random
    value_limit_bytes: int
    reply_limit_bytes: int
    state: dict[str, Any] = field(default_factory=dict, init=False)
    _turn: _Usage = field(default_factory=_Usage, init=False)

    def run(self, scope: Scope, body: Any) -> list[Any]:
        """Make one attempt. Raises InvalidRequest for a malformed program, and TransactionTooLarge."""
        namespace, protocol, commands, watched = _checked(body)
        versions = [scope.version(key) for key, _ in watched]
        if any(version is None for _, version in watched):
            return [versions, []]
        if versions != [version for _, version in watched]:
            return [None, []]
        if self._turn.now_ms != scope.now_ms:
            self._turn = _Usage(scope.now_ms)
        program = Program(scope, self.state, self._turn)
        program.random, program.protocol = self.random, protocol
        program.value_limit_bytes, program.reply_limit_bytes = self.value_limit_bytes, self.reply_limit_bytes
        program.select(namespace)
        if len(commands) == 1 and not watched and "program" not in commands[0][0].flags:
            program.has_one_key = len(commands[0][0].keys_in(commands[0][1])) == 1
        try:
            return [self._replies(program, commands), list(program.written)]
        except _TooLarge as error:
            raise TransactionTooLarge(str(error)) from None
        except Abandoned as error:
            scope.discard()
            return [str(error), []]
        finally:
            self._turn.work += program.used.work
            self._turn.size_bytes += program.used.size_bytes

    def _replies(self, program: Program, commands: list[tuple[Command, Sequence[bytes]]]) -> list[bytes]:
        replies, left_bytes = [], self.reply_limit_bytes
        for command, words in commands:
            replies.append(encode(program.execute(command, words), program.protocol))
            left_bytes -= len(replies[-1])
            if left_bytes < 0:
                raise _TooLarge(reply_too_large(self.reply_limit_bytes).text.removeprefix("ERR "))
        return replies


def _are_words(words: Any) -> bool:
    return type(words) in _LISTS and set(map(type, words)) == {bytes}


def _checked(body: Any) -> tuple[str, int, list[tuple[Command, Sequence[bytes]]], Sequence[Any]]:
    try:
        namespace, protocol, sent, watched = body
        commands = [(lookup(words), words) for words in sent if _are_words(words)]
        is_sound = type(namespace) is str and type(protocol) is int and protocol in (2, 3) and type(watched) in _LISTS
        is_sound = is_sound and len(commands) == len(sent) and all(is_allowed(command) for command, _ in commands)
        if is_sound and all(type(key) is bytes for key, _ in watched):
            return namespace, protocol, commands, watched
    except (CommandError, TypeError, ValueError):
        pass
    raise InvalidRequest("program: expected a namespace, a protocol version, Redis commands on keys, and watched keys")
