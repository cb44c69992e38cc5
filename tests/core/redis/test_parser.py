import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.cli.bench.load.resp import encode_command
from dynacache.core.redis.parser import LINE_LIMIT_BYTES, Parser, Portion

LIMIT_BYTES = 1024 * 1024
WORDS = st.lists(st.sampled_from([b"\r\n", b"$1", b"*1", b"a", b"\n"]), max_size=3).map(b"".join)


@given(st.lists(st.lists(WORDS, min_size=1, max_size=3), max_size=12), st.integers(1, 200))
def test_parsing_does_not_depend_on_how_the_stream_is_split(commands, step):
    data, parser = b"".join(encode_command(*command) for command in commands), Parser(LIMIT_BYTES)
    found = [list(command) for at in range(0, len(data), step) for command in parser.feed(data[at : at + step])]
    assert (found, parser.pending_bytes, parser.error) == (commands, 0, None)


def test_a_value_that_looks_like_commands_stays_a_value_in_a_uniform_pipeline():
    hidden = b"x\r\n" + encode_command(b"SET", b"other", b"key")[:-2]
    commands = [[b"SET", b"key", value] for value in (b"a", b"b", hidden, b"c")]
    found = Parser(LIMIT_BYTES).feed(b"".join(encode_command(*command) for command in commands))
    assert list(map(list, found)) == commands


@pytest.mark.parametrize(
    ("data", "commands"),
    [
        (b"PING\r\n\r\n  GET   a \n", [[b"PING"], [b"GET", b"a"]]),
        (b'SET "a b" "\\x41\\n\\"" \'it\\\'s\' ""\r\n', [[b"SET", b"a b", b'A\n"', b"it's", b""]]),
        (b"*0\r\n*-1\r\nPING\n", [[b"PING"]]),
    ],
)
def test_inline_and_empty_commands(data, commands):
    assert Parser(LIMIT_BYTES).feed(data) == commands


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"*1\r\n$" + b"9" * 5000 + b"\r\n", "invalid bulk length"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*x\r\n", "invalid multibulk length"),
        (b"*1\r\n:1\r\n", "expected '$', got ':'"),
        (b"*1\r\n$1\r\nab\r\n", "expected CRLF after a bulk string"),
        (b'GET "a\n', "unbalanced quotes in request"),
        (b"x" * LINE_LIMIT_BYTES, "too big inline request"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_malformed_input_stops_the_parser_after_the_commands_before_it(data, error):
    parser = Parser(LIMIT_BYTES)
    assert parser.feed(b"PING\r\n" + data) == [[b"PING"]]
    assert (parser.error, parser.feed(b"PING\r\n")) == (f"Protocol error: {error}", [])


@pytest.mark.parametrize("header", [b"*8000\r\n", b"*1\r\n$1000000\r\n", b"*4000000000\r\n", b"*1\r\n$4000000000\r\n"])
def test_an_announced_length_allocates_nothing(header):
    parser = Parser(LIMIT_BYTES)
    tracemalloc.start()
    parser.feed(header)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 16 * 1024


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"*1000000000\r\n", "invalid multibulk length: the limit is 8192 arguments"),
        (b"*1\r\n$4000000000\r\n", "invalid bulk length: a command can have at most 1048576 bytes"),
        (b"*1\r\n$2000000\r\n" + bytes(2_000_001) + b"\r\n", "expected CRLF after a bulk string"),
    ],
    ids=["arguments", "bytes", "wrong length"],
)
def test_an_oversized_command_that_cannot_be_skipped_stops_the_parser(data, error):
    parser = Parser(LIMIT_BYTES)
    ping, refused = parser.feed(b"PING\r\n" + data)
    assert (ping, type(refused)) == ([b"PING"], Portion)
    assert (parser.error, parser.feed(b"PING\r\n")) == (f"Protocol error: {error}", [])


@pytest.mark.parametrize("step", [1, 2, 7, 1_000, 100_000])
@pytest.mark.parametrize(
    "words",
    [
        [b"SET", b"k", b"PING\r\n" * 1_000, b"", b"EX", b"5"],
        [b"MSET", b"k", bytes(1_500), b"b", bytes(1_500)],
        [b"SADD", b"k", *[b"member"] * 100],
    ],
    ids=["value", "sum", "arguments"],
)
def test_an_oversized_command_is_skipped_and_its_neighbors_arrive(words, step):
    parser = Parser(3_000)
    data = encode_command(b"GET", b"a") + 2 * encode_command(*words) + encode_command(b"GET", b"b")
    commands = []
    for at in range(0, len(data), step):
        commands += parser.feed(data[at : at + step])
        assert parser.pending_bytes <= 3_000
    before, first, second, after = commands
    assert (list(before), list(after)) == ([b"GET", b"a"], [b"GET", b"b"])
    assert first.command.first_words[:2] == second.command.first_words[:2] == words[:2]
    assert (parser.error, parser.pending_bytes) == (None, 0)
