"""Decides where a command runs.

A command of one native request is sent as it is. One of several steps runs as a transaction at the coordinator
(`programs`) if its keys share a partition, in slices if it is large, and otherwise from its connection (`stepwise`).
`_ROUTES` has the rules. They are applied once, with the cluster's version at the start of the command.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import namespace_of, user_key
from dynacache.common.wire.limits import STRONG_VALUE_LIMIT_BYTES, Limit, strong_value_too_large, too_large
from dynacache.common.wire.messages import (
    BATCH_LIMIT_COUNT,
    DELETE,
    FRAME_LIMIT_BYTES,
    SET,
    TRANSACT,
    VALUE_LIMIT_BYTES,
)
from dynacache.common.wire.requests import KEY_AT, RESULT_AT, position
from dynacache.core.events import Message
from dynacache.core.observability.conditions import colocation_command, database_of
from dynacache.core.redis.blocking import behind_blocked
from dynacache.core.redis.client import Client
from dynacache.core.redis.lua.budget import EXCEEDED
from dynacache.core.redis.misescaped import with_misescaped
from dynacache.core.redis.plans import Ask, Plan, Sleep, Steps, is_steps, run
from dynacache.core.redis.programs import COMMAND_WORK_LIMIT, LANGUAGE, WRITE_WORK
from dynacache.core.redis.replies import CommandError, Encoded, translated
from dynacache.core.redis.stepwise import stepwise, with_memory
from dynacache.core.redis.table import READ, RESOLVERS, Command, lookup
from dynacache.core.runtime.costs import REQUESTED_KEY_BYTES
from dynacache.errors import CrossPartition, DynacacheError, TransactionTooLarge

_CLUSTER_REMEDY: Final = "give them the same hash tag, such as {user:7}:cart and {user:7}:total"
_REMEDY: Final = "begin them with the same hash tag, such as {user:7}:cart and {user:7}:total"
NO_KEY: Final = b"script"
"""Chooses the coordinator of a script that declares no keys."""
PAUSE_COUNT: Final = 4_096
"""The commands or keys that a connection goes through in one turn."""
_ONE_TURN_COUNT: Final = 1_024
"""More commands than this are sliced. Fewer are if they turn out to be too much for one turn."""
_ONE_TURN_SCRIPTS: Final = 128
"""More scripts than this are sliced, because those of one turn share their limits."""
_PROGRAM_LIMIT_BYTES: Final = FRAME_LIMIT_BYTES - 512
_HEADER_BYTES: Final = 5
_MANY_WORDS: Final = 1_024
_PAYLOAD_AT: Final = position(SET, "payload")


@attrs.define(eq=False)
class _Job:
    """A command, and the plan that its handler has made."""

    client: Client
    command: Command
    words: Sequence[bytes]
    plan: Plan
    keys: list[bytes] | None = None
    """Its keys, if the plan has several native requests."""

    @property
    def is_read(self) -> bool:
        return READ in self.command.flags


def plan_of(client: Client, command: Command, words: Sequence[bytes]) -> Plan:
    """Return the plan of a command that may run now. Errors are returned as replies."""
    try:
        if not command.has_keys or "blocking" in command.flags:
            return command.handler(client, *words[command.words :])
        blocked = client.shared.blocked
        if blocked and "adds" not in command.flags and not client.is_executing:
            keys = [key for key in client.keys(command, words) if key in blocked]
            if keys and "pops" in command.flags:
                return command.handler(client, *words[command.words :])
            if keys:
                return _after_blocked(client, keys, command, words)
        if len(words) > _MANY_WORDS and not client.is_executing:
            size_bytes = REQUESTED_KEY_BYTES * len(command.keys_in(words))
            if size_bytes > client.shared.host.workspace().small_bytes:
                return with_memory(client, size_bytes, lambda: run(_whole_plan(client, command, words)))
        if client.shared.misescaped:
            return _whole_plan(client, command, words)
        return _choose_plan(client, command, words)
    except CommandError as error:
        return error
    except DynacacheError as error:
        return translated(error)


def _after_blocked(client: Client, keys: list[bytes], command: Command, words: Sequence[bytes]) -> Steps[Any]:
    yield from behind_blocked(client, keys)
    return (yield from run(_whole_plan(client, command, words)))


def _whole_plan(client: Client, command: Command, words: Sequence[bytes]) -> Plan:
    return with_misescaped(client, command, words, _choose_plan(client, command, words))


def _choose_plan(client: Client, command: Command, words: Sequence[bytes]) -> Plan:
    """Return a plan that runs a command as native requests, as a transaction, or from its connection."""
    if "program" in command.flags:
        return _at_coordinator(client, command, words)
    plan = command.handler(client, *words[command.words :])
    job = _Job(client, command, words, plan)
    if type(plan) is Ask and len(plan.requests) > 1:
        job.keys = client.keys(command, words)
        _check_values(client, plan)
    for applies, route in _ROUTES:
        if applies(job):
            return route(job)
    return plan  # it needs no request


def _has_requests(job: _Job) -> bool:
    return type(job.plan) is Ask


def _is_one_plain_request(job: _Job) -> bool:
    return type(job.plan) is Ask and job.keys is None and "noted" not in job.command.flags


def _is_large(job: _Job) -> bool:
    return job.keys is not None and (len(job.keys) > BATCH_LIMIT_COUNT or sum(map(len, job.words)) > VALUE_LIMIT_BYTES)


def _can_be_atomic(job: _Job) -> bool:
    """Return whether several requests need a transaction, and fit one."""
    keys = job.keys
    return keys is not None and (len(keys) > 1 or not job.is_read) and fits_transaction(job.client, keys)


def _is_noted(job: _Job) -> bool:
    return type(job.plan) is Ask and job.keys is None and "noted" in job.command.flags


def _as_requests(job: _Job) -> Plan:
    ask: Ask = job.plan
    fallback = ask.fallback
    if fallback is None or job.is_read:
        return with_fallback(job.client, ask)
    client, command, words = job.client, job.command, job.words  # the job would make a reference cycle
    ask.fallback = lambda: in_one_step(client, client.keys(command, words), words, fallback)
    return ask


def _as_transaction(job: _Job) -> Plan:
    keys = job.keys or job.client.keys(job.command, job.words)
    ask = transact(job.client, keys, [job.words], watched=None, convert=_single_reply, is_read=job.is_read)
    if job.keys and job.plan.requests[0][0] == DELETE:  # its values may be too large for one turn
        ask.fallback = lambda: _on_many_keys(job)
        ask.is_fallback_rare = True
    return ask


def _as_steps(job: _Job) -> Plan:
    client, command, words = job.client, job.command, job.words
    unstarted = [job.plan]

    def start() -> Steps[Any]:
        return run(unstarted.pop() if unstarted else command.handler(client, *words[command.words :]))

    return in_one_step(client, client.keys(command, words), words, start, job.is_read)


def _on_many_keys(job: _Job) -> Steps[Any]:
    assert job.keys is not None
    if not (yield from share_a_partition(job.client, job.keys)):
        return (yield from run(job.plan))
    job.plan.requests = []
    return _single_reply((yield from in_slices(job.client, job.keys, [job.words], watched=None, is_read=job.is_read)))


_ROUTES: Final[tuple[tuple[Callable[[_Job], bool], Callable[[_Job], Plan]], ...]] = (
    (_is_one_plain_request, _as_requests),
    (lambda job: is_steps(job.plan), _as_steps),
    (_is_large, _on_many_keys),
    (_can_be_atomic, _as_transaction),
    (_is_noted, _as_transaction),
    (_has_requests, _as_requests),
)
"""The first row that applies to a command chooses its route."""


def with_fallback(client: Client, ask: Ask) -> Ask:
    """Make the fallback of a read run `stepwise`."""
    fallback = ask.fallback
    if fallback is not None:
        ask.fallback = lambda: stepwise(client, fallback, is_read=True)
    return ask


def _check_values(client: Client, ask: Ask) -> None:
    """Refuse all of several writes if one would be refused for its size."""
    largest = max(ask.requests, key=_value_bytes)
    size_bytes = _value_bytes(largest)
    if size_bytes <= STRONG_VALUE_LIMIT_BYTES:
        return
    if client.shared.host.is_strong(client.namespace):
        raise client.refuse(strong_value_too_large(size_bytes, largest[KEY_AT]))
    if size_bytes > client.value_limit_bytes:
        raise client.refuse(too_large("a value", size_bytes, client.value_limit_bytes, largest[KEY_AT]))


def _value_bytes(request: Message) -> int:
    return len(request[_PAYLOAD_AT]) if request[0] == SET else 0


def in_one_step(
    client: Client, keys: list[bytes], words: Sequence[bytes], start: Callable[[], Steps[Any]], is_read: bool = False
) -> Steps[Any]:
    """Run a command as a transaction if that is possible, and otherwise the steps that ``start`` makes."""
    if client.is_stepwise:  # this is a part of a command for which that has been decided
        return (yield from start())
    if (yield from share_a_partition(client, keys)):
        is_long = len(words) * WRITE_WORK >= COMMAND_WORK_LIMIT or len(keys) > BATCH_LIMIT_COUNT
        try:
            if not is_long:
                return (yield transact(client, keys, [words], watched=None, convert=_single_reply, is_read=is_read))
        except CommandError as error:
            if not isinstance(error.cause, CrossPartition | TransactionTooLarge):
                raise
            is_long = isinstance(error.cause, TransactionTooLarge) and (len(keys) > 1 or _has_many_members(words))
        if is_long and (len(keys) > 1 or not is_read):
            try:
                return _single_reply((yield from in_slices(client, keys, [words], watched=None, is_read=is_read)))
            except CommandError as error:
                if not isinstance(error.cause, CrossPartition):
                    raise
    return (yield from stepwise(client, start, is_read))


def _has_many_members(words: Sequence[bytes]) -> bool:
    return len(words) > _MANY_WORDS or "bulk" in lookup(words).flags


def share_a_partition(client: Client, keys: list[bytes]) -> Steps[bool]:
    """As `fits_transaction`, for any number of keys."""
    for at in range(1, len(keys), PAUSE_COUNT):
        if at > 1:
            yield Sleep(0)
        if not fits_transaction(client, [keys[0], *keys[at : at + PAUSE_COUNT]]):
            return False
    return fits_transaction(client, keys[:1])


def fits_transaction(client: Client, keys: Sequence[bytes]) -> bool:
    """Return whether one transaction can have these distinct keys."""
    host = client.shared.host
    if not keys:
        return False
    if len(keys) == 1 or host.is_strong(client.namespace):
        return len(keys) == 1
    partition = host.partition_of(keys[0])
    return all(host.partition_of(key) == partition for key in keys[1:])


def transact(
    client: Client,
    keys: list[bytes],
    commands: Sequence[Sequence[bytes]],
    watched: Mapping[bytes, Any] | None,
    convert: Callable[[Any], Any],
    is_read: bool = False,
    is_sliced: bool = False,
) -> Ask:
    """Send commands to the coordinator of their keys. ``convert`` is given the program's outcome."""
    shared = client.shared

    def finish(reply: Message) -> Any:
        outcome, written = reply[RESULT_AT]
        for key in written:
            shared.pins.add(key)
            shared.wake(key)
        return convert(outcome)

    versions = None if watched is None else list(map(list, watched.items()))
    program = [client.namespace, client.protocol, commands, versions]
    if client.is_cluster:
        program.append(True)
    elif client.database_zero:
        program += [False, client.database_zero]
    level = shared.host.read_level(client.namespace) if is_read and not watched else 0
    declared = keys[:BATCH_LIMIT_COUNT]  # the others are found when they are used
    request = [TRANSACT, 0, declared, LANGUAGE, program, client.token_id, level]
    if is_sliced:
        default_timeout_ms = 0
        request += [default_timeout_ms, is_sliced]
    return Ask([request], finish, is_read=is_read)


def in_slices(
    client: Client,
    keys: list[bytes],
    commands: Sequence[Sequence[bytes]],
    watched: Mapping[bytes, Any] | None,
    is_read: bool,
) -> Steps[Any]:
    """Like `transact`, for commands that take several turns. Return the program's outcome."""
    size_bytes = sum([len(key) + len(version) + 3 * _HEADER_BYTES for key, version in (watched or {}).items()])
    for at in range(0, len(commands), PAUSE_COUNT):
        part = commands[at : at + PAUSE_COUNT]
        size_bytes += sum([sum(map(len, words)) + _HEADER_BYTES * (len(words) + 1) for words in part])
        if at:
            yield Sleep(0)
    if size_bytes + len(keys[0]) > _PROGRAM_LIMIT_BYTES:
        text = f"the commands take {size_bytes} bytes with the text of scripts, expected at most {_PROGRAM_LIMIT_BYTES}"
        raise translated(TransactionTooLarge(text))
    outcome = yield transact(client, keys[:1], commands, watched, lambda outcome: outcome, is_read, is_sliced=True)
    if is_read:
        return outcome
    for count, key in enumerate(keys, 1):
        client.shared.wake(key)
        if not count % PAUSE_COUNT:
            yield Sleep(0)
    return outcome


def may_fit_one_turn(keys: list[bytes], commands: list[Sequence[bytes]]) -> bool:
    """Return whether to try `transact` before `in_slices`."""
    if max(len(commands), len(keys)) > _ONE_TURN_COUNT or sum(map(len, chain(*commands))) > VALUE_LIMIT_BYTES:
        return False
    return sum(words[0].upper().startswith(b"EVAL") for words in commands) <= _ONE_TURN_SCRIPTS


def _single_reply(outcome: Any) -> Encoded:
    if type(outcome) is str:
        raise CommandError(outcome)
    return Encoded(outcome[0])


def resolved(client: Client, command: Command, words: Sequence[bytes]) -> Steps[Sequence[bytes]]:
    """Return the words that the coordinator is sent for a command."""
    if command.name in RESOLVERS:
        words = yield from RESOLVERS[command.name](client, words)
    return words


def _at_coordinator(client: Client, command: Command, words: Sequence[bytes]) -> Steps[Any]:
    """Run a command that cannot run anywhere else."""
    keys = client.keys(command, words)
    sent = yield from resolved(client, command, words)
    declared = keys or [client.key(NO_KEY)]
    try:
        is_read = READ in command.flags
        return (yield transact(client, declared, [sent], watched=None, convert=_single_reply, is_read=is_read))
    except CommandError as error:
        if isinstance(error.cause, TransactionTooLarge) or error.text.startswith(EXCEEDED):
            count_too_large(client, declared[0])
        if not isinstance(error.cause, CrossPartition):
            raise
    client.shared.host.count_refusal(Limit.CROSS_PARTITION, client.namespace)
    if not keys:
        raise CommandError(
            f"CROSSSLOT the script must declare its keys, as in EVAL script 1 key; if it has several, {remedy(client)}"
        )
    if client.shared.host.is_strong(client.namespace):
        raise CommandError("CROSSSLOT a script can use only one key of a strong namespace")
    raise CommandError(f"CROSSSLOT the script's keys are in different partitions; {remedy(client)}")


def count_too_large(client: Client, first_key: bytes) -> None:
    """Report a script or transaction that was refused for its work, time or memory."""
    name = user_key(first_key)
    client.shared.host.count_refusal(Limit.SCRIPT_TOO_LARGE, namespace_of(first_key), b"" if name == NO_KEY else name)


def remedy(client: Client) -> str:
    """Return the advice for keys that must share a partition. The cluster port has no colocated database."""
    if client.is_cluster:
        return _CLUSTER_REMEDY
    return f"{_REMEDY}, or empty the database and run `{colocation_command(database_of(client.namespace))}`"
