"""Fuzz targets for the Redis listener. No error of any kind may come out of them."""

from random import Random

from dynacache.cli.bench.load.resp import encode_command
from dynacache.core.redis.dumps import seal, unseal
from dynacache.core.redis.parser import ARGUMENT_BYTES, LINE_LIMIT_BYTES, Parser
from dynacache.core.redis.table import COMMANDS
from tests.core.redis.dumped import KINDS, dump_of
from tests.core.redis.local import Local
from tests.core.redis.random_commands import Commands

_LIMIT_BYTES = 100 * ARGUMENT_BYTES
_ODD_WORDS = (b"", b"0", b"-1", b"1", b"2", b"9223372036854775807", b"-9223372036854775808", b"1e308", b"-inf", b"(")
_ODD_WORDS += (b"\0", b"{", b"[", b"\r\n", b"\xff", b"x" * 1025, b"l1", b"z1", b"h1", b"s1", b"LIMIT", b"COUNT", b"*")
_NAMES = [name.split(b"|") for name in COMMANDS]


def _parsed(pieces: list[bytes]) -> tuple[list[list[bytes]], str | None]:
    parser, commands = Parser(_LIMIT_BYTES), []
    for piece in pieces:
        commands += map(list, parser.feed(piece))
        assert parser.pending_bytes <= _LIMIT_BYTES + LINE_LIMIT_BYTES
    return commands, parser.error


def resp_parser(data: bytes) -> None:
    """The commands and the error do not depend on how the bytes are cut, and a command survives encoding."""
    step, data = 1 + sum(data[:1]) % 23, data[1:]
    commands, error = whole = _parsed([data])
    assert _parsed([data[at : at + step] for at in range(0, len(data), step)]) == whole
    small = [command for command in commands if len(command) < 50]
    assert _parsed([b"".join(encode_command(*command) for command in small)]) == (small, None)
    assert error is None or error.isprintable()


def resp_commands(data: bytes) -> None:
    """Commands with odd words, and raw bytes, into a session on a node. Each must be answered, or block."""
    random, local = Random(data), Local()
    session, drawn = local.open(), Commands(random)
    for _ in range(40):
        words = drawn.draw().words if random.random() < 0.8 else [*random.choice(_NAMES)]
        for _ in range(random.choice((0, 0, 1, 2, 4))):
            at = random.randint(1, len(words))
            words[at : at + random.randrange(2)] = [random.choice(_ODD_WORDS)]
        output = local.ask(session, words)
        assert output.endswith(b"\r\n") or session.is_blocked or local.shared.blocked, words
        if not session.is_idle or session.client.is_closing:
            local.close(session)
            session = local.open()
    session.receive(data, local.now_s)
    local.settle(session)
    local.close(session)
    assert not local.shared.blocked


def dump_payloads(data: bytes) -> None:
    """With or without a right checksum, a payload is refused and changes nothing, or makes a key that can be read."""
    local = Local()
    session = local.open()
    for payload in (data, seal([data])):
        local.ask(session, "SET key before")
        reply = local.ask(session, ["RESTORE", "key", 0, payload, "REPLACE"])
        if reply != b"+OK\r\n":
            assert reply.startswith((b"-ERR DUMP payload", b"-ERR Bad data format")), reply
            assert local.ask(session, "GET key") == b"$6\r\nbefore\r\n"
            continue
        assert local.ask(session, "DUMP key").startswith(b"$")
        for kind in KINDS.values():
            assert local.ask(session, kind.read).endswith(b"\r\n")


def dump_seeds() -> list[bytes]:
    """Inputs for `dump_payloads`."""
    local = Local()
    session = local.open()
    streams = []
    for kind in KINDS.values():
        local.ask(session, "DEL key", kind.write)
        streams.append(bytes(unseal(dump_of(local, session))))
    return streams


def resp_seeds() -> list[bytes]:
    """Inputs for `resp_parser`."""
    command = encode_command(b"SET", b"key", b"a\r\nb")
    return [b"\3" + command * 3, b"\0PING\r\nSET a \"b\\x41\\n\" 'c'\n", b"\1*-1\r\n*0\r\n*1\r\n$99999999\r\n"]
