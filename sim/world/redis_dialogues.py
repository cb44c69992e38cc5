"""Turns operations into the dialogues of Redis clients, and their answers into records.

A record's ``connection`` names the connection, and ``one_step`` says that the manual promises a transaction. Its level
is the lowest that the namespace can have had.
"""

import json
from collections.abc import Callable, Generator, Sequence
from hashlib import sha1
from itertools import count
from typing import Any, Final

import attrs

from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.transactions import MoveCall, SharedCall, Step
from ..workload.move_races import DATA
from ..workload.operations import Operation
from ..workload.redis_commands import NO_REPLY, NO_SUCH_KEY, Effect, effects_of, key_in
from ..workload.shared_keys import POPPED
from ..workload.transactions import NAMES, VOLLEY, name_of
from .redis_clients import Answer, Dialogue, RedisClient, RedisLink
from .redis_wire import Error, Words

_RUN_ALL: Final = """
local replies = {}
for place, command in ipairs(cjson.decode(ARGV[1])) do
    replies[place] = redis.pcall(unpack(command))
end
return replies
"""
_TRANSFER: Final = """
local found = {}
for place = 1, 2 do
    found[place] = tonumber(redis.call('GET', KEYS[place]) or 0)
    redis.call('SET', KEYS[place], found[place] + 1)
end
found[3] = redis.call('RPUSH', KEYS[3], ARGV[1]) - 1
return found
"""
_TRANSFER_SHA: Final = sha1(_TRANSFER.encode(), usedforsecurity=False).hexdigest()
_ABORTED_EARLIER: Final = "EXECABORT Transaction discarded because of previous errors"
_ON_SEVERAL_KEYS: Final = frozenset({"MGET", "MSET", "RENAME", "LMOVE", "BLMOVE", "SMOVE", "SUNIONSTORE"})

_Exchange = Generator[Sequence[Words], list[Answer], list[Answer]]


@attrs.define(eq=False, repr=False)
class RedisWorkload:
    """The Redis clients of one run."""

    options: Options
    finished: Callable[[OperationRecord], None]
    stepped: Callable[[Step], None]
    clients: list[RedisClient] = attrs.field(factory=list)
    moves: list[MoveCall] = attrs.field(factory=list)
    shared_calls: list[SharedCall] = attrs.field(factory=list)
    default_level: int = Level.QUORUM.value
    """The lowest level of a write to database 0."""

    @property
    def is_at_rest(self) -> bool:
        """Whether no dialogue is under way."""
        return not any(client.busy for client in self.clients)

    def begin(self, operations: Sequence[Operation]) -> None:
        """Find out whether the workload will lower the default level."""
        changes = (each.arguments for each in operations if each.kind is OperationKind.CONFIGURE)
        if any("namespace" not in each and each["settings"].get("default_write_level") == "one" for each in changes):
            self.default_level = Level.ONE.value

    def start(self, operation: Operation) -> None:
        """Begin an operation."""
        client = self.clients[operation.client]
        run = self._transaction if operation.kind is OperationKind.TRANSACTION else self._rounds
        if "race" in operation.arguments:
            run = self._race_command
        elif "topic" in operation.arguments:
            run = self._on_shared_keys
        client.start(lambda link: run(operation, link), operation.arguments.get("node", ""))

    # Rounds

    def _rounds(self, operation: Operation, link: RedisLink) -> Dialogue:
        database, numbers = operation.arguments["database"], count(operation.number)
        for wrapping, commands in operation.arguments["rounds"]:
            answers = yield from _exchange(link, database, wrapping, commands)
            pipeline = next(numbers)
            for words, answer in zip(commands, answers, strict=True):
                metadata: dict[str, Any] = {"connection": link.name, "pipeline": pipeline, "node": link.node}
                if _is_one_step(wrapping, commands, words):
                    metadata["one_step"] = True
                    if words[0] in ("SET", "MSET") and self.options.batches_per_s:  # other runs store in slices
                        metadata["batch"] = pipeline
                reply = None if answer.reply == Error(NO_SUCH_KEY) else answer.reply
                for effect in effects_of(database, words, NO_REPLY if isinstance(reply, Error) else reply):
                    self._record(operation, next(numbers), effect, attrs.evolve(answer, reply=reply), metadata)
                if not isinstance(reply, Error):
                    self._count(operation, f"{words[0]} in {wrapping}" if wrapping else words[0])

    def _count(self, operation: Operation, what: str) -> None:
        self.clients[operation.client].recorder.coverage[f"redis {what}"] += 1

    def _record(
        self, operation: Operation, number: int, effect: Effect, answer: Answer, metadata: dict[str, Any]
    ) -> None:
        record = OperationRecord(
            number=number,
            client=operation.client,
            kind=effect.kind,
            key=effect.key,
            level=Level.ONE.value,
            call_sequence=answer.call_sequence,
            call_s=answer.call_s,
            return_sequence=answer.return_sequence,
            return_s=answer.return_s,
            outcome=Outcome.OK,
            result=effect.result,
            arguments=effect.arguments,
            metadata=metadata,
        )
        if record.writes:
            level = Level.QUORUM.value if operation.arguments.get("database") else self.default_level
            record = attrs.evolve(record, level=level)
        if isinstance(answer.reply, Error):
            outcome = answer.reply.outcome if record.writes else Outcome.FAILED
            record = attrs.evolve(record, outcome=outcome, metadata=metadata | {"error": answer.reply.described})
        self.finished(record)

    # The races of I42

    def _race_command(self, operation: Operation, link: RedisLink) -> Dialogue:
        given = operation.arguments
        answer, *_ = yield from _exchange(link, 1, "", [given["words"], *given.get("then", ())])
        reply = None if answer.reply == Error(NO_SUCH_KEY) else answer.reply
        call = MoveCall(given["race"], given["action"], given["name"])
        if isinstance(reply, Error):
            self.moves.append(attrs.evolve(call, error=reply.text))
        else:
            self._count(operation, f"{call.action} in a race")
            items = reply if isinstance(reply, list) else [reply]
            found = items.count(DATA.encode()) if call.action == "audit" else int(bool(reply))
            self.moves.append(attrs.evolve(call, count=found))

    # The shared keys of I43

    def _on_shared_keys(self, operation: Operation, link: RedisLink) -> Dialogue:
        given = operation.arguments
        sent: list[Words] = []
        replies: list[Any] = []
        answers: list[Answer] = []
        for wrapping, commands in given["exchanges"]:
            if POPPED in commands[0][-1]:
                if not isinstance(replies[-1], bytes | list):
                    break
                popped = replies[-1][-1] if isinstance(replies[-1], list) else replies[-1]
                commands = [[word.replace(POPPED, popped.decode()) for word in commands[0]]]
            answers += yield from _exchange(link, 1, wrapping, commands)
            sent += commands
            replies = [None if each.reply == Error(NO_SUCH_KEY) else each.reply for each in answers]
            if any(isinstance(each, Error) for each in replies):
                break
        error = next((each.text for each in replies if isinstance(each, Error)), "")
        call = SharedCall(given["topic"], given["role"], sent, replies, error, link.node, answers[0].call_s)
        self.shared_calls.append(call)
        self._count(operation, "on shared keys")

    # The transactions of I25

    def _transaction(self, operation: Operation, link: RedisLink) -> Dialogue:
        keys = [name_of(operation.arguments["group"], name) for name in NAMES]
        action, has_script = operation.arguments["action"], bool(operation.number & 1)
        if action == "audit":
            yield from self._audit(operation, link, keys, "script" if has_script else "multi")
        elif action == "volley":
            yield from self._volley(operation, link, keys, "" if has_script else "multi")
        elif has_script:
            yield from self._scripted_transfer(operation, link, keys[:3])
        else:
            yield from self._watched_transfer(operation, link, keys[:3])

    def _audit(self, operation: Operation, link: RedisLink, keys: list[str], wrapping: str) -> Dialogue:
        a, b, log, n, queue = keys
        reads = [["GET", a], ["GET", b], ["LRANGE", log, "0", "-1"], ["GET", n], ["LRANGE", queue, "0", "-1"]]
        answer = _joined((yield from _exchange(link, 0, wrapping, reads)))
        self._step(operation, "audit", operation.number, answer, _numbers)

    def _volley(self, operation: Operation, link: RedisLink, keys: list[str], wrapping: str) -> Dialogue:
        *_, n, queue = keys
        numbers = range(operation.number, operation.number + VOLLEY)
        calls = [(action, number) for number in numbers for action in ("increment", "push")]
        if not self.options.subscribers:  # like writes in a row share a version, and I17 expects one for each event
            calls.sort()
        commands = [["RPUSH", queue, str(number)] if action == "push" else ["INCR", n] for action, number in calls]
        answers = yield from _exchange(link, 0, wrapping, commands)
        for (action, number), answer in zip(calls, answers, strict=True):
            self._step(operation, action, number, answer, int)

    def _scripted_transfer(self, operation: Operation, link: RedisLink, keys: list[str]) -> Dialogue:
        given = [str(len(keys)), *keys, str(operation.number)]
        (answer,) = yield from _exchange(link, 0, "", [["EVALSHA", _TRANSFER_SHA, *given]])
        if isinstance(answer.reply, Error) and answer.reply.text.startswith("NOSCRIPT"):
            (answer,) = yield [["EVAL", _TRANSFER, *given]]
        self._step(operation, "transfer", operation.number, answer, list)

    def _watched_transfer(self, operation: Operation, link: RedisLink, keys: list[str]) -> Dialogue:
        a, b, log = keys
        read = _joined((yield from _exchange(link, 0, "", [["WATCH", a, b], ["GET", a], ["GET", b]])))
        if isinstance(read.reply, Error):
            self._note_error(operation, read)
            yield [["UNWATCH"]]
            return
        found = _numbers(read.reply[1:])
        writes = [["SET", a, str(found[0] + 1)], ["SET", b, str(found[1] + 1)], ["RPUSH", log, str(operation.number)]]
        answer = result_of_transaction((yield [["MULTI"], *writes, ["EXEC"]]))
        if answer.reply is None:
            self._count(operation, "WATCH found a change")
            return
        answer = attrs.evolve(_joined(_parts(answer, len(writes))), call_s=read.call_s)
        self._step(operation, "transfer", operation.number, answer, lambda replies: [*found, replies[2] - 1])

    def _step(
        self, operation: Operation, action: str, number: int, answer: Answer, convert: Callable[[Any], Any]
    ) -> None:
        step = Step(operation.arguments["group"], action, number, answer.call_s, answer.return_s, None)
        step = attrs.evolve(step, level=self.default_level)
        if not isinstance(answer.reply, Error):
            self._count(operation, action)
            self.stepped(attrs.evolve(step, result=convert(answer.reply)))
            return
        self._note_error(operation, answer)
        if answer.reply.outcome is Outcome.UNKNOWN:
            self.stepped(step)

    def _note_error(self, operation: Operation, answer: Answer) -> None:
        """Add an error to the history, where I21 and I26 decide whether it is allowed."""
        effect = Effect(OperationKind.TRANSACTION, key_in(0, name_of(operation.arguments["group"], NAMES[0])))
        self._record(operation, -operation.number, effect, answer, {"connection": ""})


def _exchange(link: RedisLink, database: int, wrapping: str, commands: Sequence[Words]) -> _Exchange:
    """Send commands, and return an answer for each."""
    sent: list[Words] = [] if link.database == database else [["SELECT", str(database)]]
    link.database = database
    if wrapping == "multi":
        sent += [["MULTI"], *commands, ["EXEC"]]
    elif wrapping == "script":
        only_reads = all(words[0] in ("GET", "LRANGE") for words in commands)
        sent.append(["EVAL_RO" if only_reads else "EVAL", _RUN_ALL, "1", commands[0][1], json.dumps(commands)])
    else:
        sent += commands
    answers = yield sent
    return _parts(result_of_transaction(answers), len(commands)) if wrapping else answers[-len(commands) :]


def result_of_transaction(answers: list[Answer]) -> Answer:
    """Return the last answer. If ``EXEC`` was aborted for a queued command, it gets that command's error."""
    last = answers[-1]
    errors = [each.reply for each in answers if isinstance(each.reply, Error)]
    is_aborted = isinstance(last.reply, Error) and last.reply.text.startswith(_ABORTED_EARLIER)
    return attrs.evolve(last, reply=errors[0]) if is_aborted else last


def _parts(answer: Answer, commands: int) -> list[Answer]:
    """Return the answers to the commands of a transaction."""
    replies = [answer.reply] * commands if isinstance(answer.reply, Error) else answer.reply
    return [attrs.evolve(answer, reply=reply) for reply in replies]


def _joined(answers: list[Answer]) -> Answer:
    """Return all replies as one, or an error. It is uncertain if some commands have succeeded."""
    replies = [each.reply for each in answers]
    errors = [each for each in replies if isinstance(each, Error)]
    if not errors:
        return attrs.evolve(answers[-1], reply=replies)
    is_partial = len(errors) < len(replies) and errors[0].outcome is Outcome.FAILED
    is_invalid = errors[0].described[0] == "InvalidRequest"
    error = Error(f"UNCERTAIN {errors[0].text}") if is_partial and not is_invalid else errors[0]
    return attrs.evolve(answers[-1], reply=error)


def _numbers(replies: list[Any]) -> list[Any]:
    return [_numbers(each) if isinstance(each, list) else int(each or 0) for each in replies]


def _is_one_step(wrapping: str, commands: Sequence[Words], words: Words) -> bool:
    """Return whether a command runs in a transaction once the cluster has them. A round keeps to one family."""
    return words[1].startswith("{") and (words[0] in _ON_SEVERAL_KEYS or (bool(wrapping) and len(commands) > 1))
