"""``EVAL`` and ``SCRIPT``. A script runs at the coordinator of its keys, as a transaction.

The node that has the connection turns ``EVALSHA`` into ``EVAL``, so the coordinator always gets the text.

With a token that is limited to key prefixes, a script must declare a key. All databases share the loaded scripts, so
``SCRIPT FLUSH`` needs a write token that is limited to no prefix or namespace. In a ``MULTI``, it and ``SCRIPT EXISTS``
run after the scripts.
"""

from collections.abc import Sequence
from typing import Final

from dynacache.common.wire.messages import SCRIPT
from dynacache.common.wire.requests import build
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer
from dynacache.core.redis.client import Client
from dynacache.core.redis.commands import script_scans
from dynacache.core.redis.lua.budget import MEMORY_LIMIT_BYTES, Budget, LimitExceeded, MemoryExceeded
from dynacache.core.redis.lua.scripts import Scripts
from dynacache.core.redis.lua.sources import Source
from dynacache.core.redis.plans import Ask, Steps, gather
from dynacache.core.redis.programs import SCRIPT_HANDLERS, Abandoned, ProgramAttempt
from dynacache.core.redis.replies import OK, CommandError, Reply
from dynacache.core.redis.table import NO_KEYS, RESOLVERS, Group

command = Group("Scripts", NO_KEYS)

_NOTE: Final = "See [Lua scripts](redis.md#lua-scripts)."
_NO_SCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."
_SHA_LENGTH: Final = 40
_MEMORY_FACTOR: Final = 2
"""The node's memory that a script uses per byte in Lua, including the allocator's headers and its reply."""
_LARGE_REPLY_BYTES: Final = 256 * 1024
_ROUND_COUNT: Final = 16
"""How many scripts ``SCRIPT EXISTS`` looks for at a time."""


def _key_count(numkeys: bytes, rest: Sequence[bytes]) -> int:
    count = integer(numkeys)
    if count > len(rest):
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return count


@command("EVAL EVALSHA", -3, "program", is_read_only=False, numkeys_at=2, note=_NOTE)
@command("EVAL_RO EVALSHA_RO", -3, "program", is_read_only=True, numkeys_at=2, note=_NOTE)
def _eval(program: ProgramAttempt, text: bytes, numkeys: bytes, *rest: bytes, is_read_only: bool) -> Reply:
    key_count = _key_count(numkeys, rest)
    script = Source(text)
    is_read_only = script.is_read_only(by_command=is_read_only)
    scripts: Scripts = program.state["scripts"]
    is_first_script = "scripts" not in program.spent
    if is_first_script and scripts.large_reply_ms == program.scope.now_ms:
        program.scope.postpone()  # until this turn's large reply has been sent
    scripts.interpreter().compile(script)
    scripts.keep(script)
    if key_count:
        program.load()
    return _run_script(program, script, keys=rest[:key_count], arguments=rest[key_count:], is_read_only=is_read_only)


def _run_script(
    program: ProgramAttempt, script: Source, *, keys: Sequence[bytes], arguments: Sequence[bytes], is_read_only: bool
) -> Reply:
    """Run a script with the memory that is free. If that is too little, restart the program with twice as much."""
    scripts: Scripts = program.state["scripts"]
    limit_bytes = min(program.script_limit_bytes, MEMORY_LIMIT_BYTES)
    free_bytes = int(min(limit_bytes, program.free_bytes() // _MEMORY_FACTOR))
    budget: Budget = program.spent.setdefault("scripts", Budget(scripts.cpu_s, free_bytes))
    seed = program.random.getrandbits(48)

    def call(words: list[bytes]) -> Reply:
        return program.call(words, is_read_only)

    try:
        reply = scripts.interpreter().run(script, keys, arguments, call=call, budget=budget, seed=seed)
    except LimitExceeded as error:
        if type(error) is MemoryExceeded and budget.memory_bytes < limit_bytes:
            program.restart(_MEMORY_FACTOR * min(2 * budget.memory_bytes, limit_bytes))
        raise Abandoned(error.text) from None
    used_bytes = budget.memory_bytes - budget.available_bytes
    if used_bytes > _LARGE_REPLY_BYTES and size_of([reply]) > _LARGE_REPLY_BYTES:
        scripts.large_reply_ms = program.scope.now_ms
    return reply


def _find_in_cluster(sha: bytes) -> Ask:
    """Ask all reachable nodes for the text of a script. The result is None if no node has it."""
    return native.send(build(SCRIPT, action="find", argument=sha.lower()))


def _resolve_sha(client: Client, words: Sequence[bytes]) -> Steps[Sequence[bytes]]:
    """Turn the words of ``EVALSHA`` into those of ``EVAL``."""
    name, sha, numkeys, *rest = words
    if len(sha) != _SHA_LENGTH:
        raise CommandError(_NO_SCRIPT)
    _key_count(numkeys, rest)
    eval_name = name.upper().replace(b"SHA", b"")
    cached = client.shared.host.scripts().find(sha.lower())
    if cached is not None:
        return [eval_name, cached.text, numkeys, *rest]
    text = yield _find_in_cluster(sha)
    if text is None:
        raise CommandError(_NO_SCRIPT)
    return [eval_name, text, numkeys, *rest]


RESOLVERS.update(EVALSHA=_resolve_sha, EVALSHA_RO=_resolve_sha)
SCRIPT_HANDLERS.update(KEYS=script_scans.keys, SCAN=script_scans.scan)


@command("SCRIPT|LOAD", 3, note=_NOTE)
def _load(client: Client, text: bytes) -> Ask:
    script = Source(text)
    client.shared.host.scripts().interpreter().compile(script)
    return Ask([build(SCRIPT, action="load", argument=text)], lambda _: script.sha)


@command("SCRIPT|EXISTS", -3)
def _exists(client: Client, *shas: bytes) -> Steps[list[bool]]:
    scripts = client.shared.host.scripts()
    found = {sha: scripts.find(sha.lower()) is not None for sha in shas if len(sha) == _SHA_LENGTH}
    missing = [sha for sha, is_found in found.items() if not is_found]
    for start in range(0, len(missing), _ROUND_COUNT):
        part = missing[start : start + _ROUND_COUNT]
        texts = yield gather([_find_in_cluster(sha) for sha in part])
        found.update((sha, text is not None) for sha, text in zip(part, texts, strict=True))
    return [found.get(sha, False) for sha in shas]


@command("SCRIPT|FLUSH", -2, note="A node that is unreachable keeps its scripts.")
def _flush(client: Client, mode: bytes = b"SYNC", *extra: bytes) -> Steps[str]:
    if extra or mode.upper() not in (b"SYNC", b"ASYNC"):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    yield native.send(build(SCRIPT, action="flush"))
    return OK


@command("SCRIPT|KILL", 2, note="Always `NOTBUSY`, because a script ends at its limits.")
def _kill(client: Client) -> None:
    raise CommandError("NOTBUSY No scripts in execution right now.")
