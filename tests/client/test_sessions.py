"""What a session remembers, what it says of it, and what it forgets in time."""

import contextlib
import random
import re
import string
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.client.bulk.batches import batch_call
from dynacache.client.calls import Call
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.results import read_report
from dynacache.client.sessions import KEYS_LIMIT, TOKEN_LIMIT, SessionMemory, parse_token, requests_of_session
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.common.wire.messages import BATCHED, CALL, DONE, MISS, NUMBER, RESULT, VALUE
from dynacache.common.wire.metadata import META_SESSION_MARK
from dynacache.errors import InvalidRequest, TimedOut
from dynacache.types import Level

REQUESTS = requests_of_session(Requests(Options(read_level="one", write_level="one"), b"client 1"))
SAFE = set(string.ascii_letters + string.digits + "-_")


def seen(call: Call[Any]) -> int:
    """The version that one copy may answer a read with, 0 for none."""
    return parse_mark(call.message[7])[1]


def answer(call: Call[Any], digest: int, time: int = 1) -> None:
    """Let a node answer."""
    call.reply = [VALUE if digest else MISS, 1, 0, {"v": make_mark(time, digest)}]


def read(memory: SessionMemory, key: str, digest: int = 0, **options: Any) -> int:
    """Read a key, which has this version; return the version that the session had seen."""
    call = REQUESTS.get(key, **options)
    opened = memory.begin([call])
    answer(call, digest)
    memory.end(opened)
    return seen(call)


def test_a_session_reads_what_it_saw_from_one_copy_and_all_else_at_a_strict_quorum() -> None:
    memory = SessionMemory()
    assert read(memory, "k", 7) == 0
    assert read(memory, "k", 8) == 7
    assert read(memory, "other") == 0
    call = REQUESTS.set("k", 1)
    opened = memory.begin([call])
    assert call.message[5] == Level.STRICT_QUORUM
    call.reply = [DONE, 1, True, {META_SESSION_MARK: make_mark(5, 9)}]
    memory.end(opened)
    assert read(memory, "k", 9) == 9


def test_an_increment_brings_what_the_session_saw_of_the_counter() -> None:
    memory = SessionMemory()
    read(memory, "k", 7)
    for digest in (7, 8):
        call = REQUESTS.increment("k")
        opened = memory.begin([call])
        assert parse_mark(call.message[-1])[1] == digest
        call.reply = [NUMBER, 1, 1, {META_SESSION_MARK: make_mark(5, digest + 1)}]
        memory.end(opened)


def test_the_time_only_rises_and_goes_with_every_request() -> None:
    memory = SessionMemory()
    for time in (5, 3):
        call = REQUESTS.get("k")
        opened = memory.begin([call])
        answer(call, 1, time)
        memory.end(opened)
    assert memory.time == 5
    deletion = REQUESTS.delete("k")
    memory.begin([deletion])
    assert parse_mark(deletion.message[-1]) == (5, 0)


def test_what_a_batch_has_written_is_read_at_a_strict_quorum() -> None:
    memory = SessionMemory()
    for key in ("{t}a", "{t}b", "{t}c"):
        read(memory, key, 7)
    calls = [REQUESTS.set("{t}a", 1), REQUESTS.increment("{t}b")]
    call = batch_call(REQUESTS.options, calls, None, None)
    opened = memory.begin([call])
    assert call.message[3] == Level.STRICT_QUORUM
    assert parse_mark(call.message[5]) == (1, 0)
    call.reply = [BATCHED, 1, None, [[DONE, True], [DONE, True]], {META_SESSION_MARK: make_mark(9)}]
    memory.end(opened)
    assert memory.time == 9
    assert [read(memory, key, 7) for key in ("{t}a", "{t}b", "{t}c")] == [0, 0, 7]


def test_a_collection_is_changed_over_what_was_seen_of_it() -> None:
    memory = SessionMemory()
    for known, digest in ((0, 7), (7, 0), (0, 0)):
        call: Call[Any] = Call([CALL, 0, b"k", 16, [[b"a"]], 0, 0], 6, b"k", read_report, False, True)
        opened = memory.begin([call])
        assert (call.message[5], parse_mark(call.message[9])[1]) == (Level.STRICT_QUORUM, known)
        call.reply = [RESULT, 1, 1, {META_SESSION_MARK: make_mark(5, digest)}]
        memory.end(opened)


def test_a_part_of_a_value_is_read_as_the_value_is() -> None:
    memory = SessionMemory()
    read(memory, "k", 7)
    call = REQUESTS.range("k", 1, 2)
    memory.begin([call])
    assert seen(call) == 7
    assert call.message[8] == [1, 2]


def test_what_was_asked_for_at_a_lower_level_is_not_remembered() -> None:
    memory = SessionMemory()
    read(memory, "k", 7)
    assert read(memory, "k", 8, level="one") == 0
    assert read(memory, "k", 8) == 0
    assert read(memory, "k", 9, level="all") == 0
    assert read(memory, "k", 9) == 9
    assert read(memory, "k", 9, max_staleness=1.0) == 0
    assert read(memory, "k", 9) == 9  # That was a read at strict_quorum.


def test_calls_that_overlap_on_a_key_leave_it_forgotten() -> None:
    """The later answer may be the older one."""
    memory = SessionMemory()
    read(memory, "k", 7)
    first, second, third = REQUESTS.get("k"), REQUESTS.get("k"), REQUESTS.get("k")
    opened_first = memory.begin([first])
    opened_second = memory.begin([second])
    assert (seen(first), seen(second)) == (7, 0)
    answer(second, 8)
    memory.end(opened_second)
    opened_third = memory.begin([third])
    assert seen(third) == 0
    answer(first, 7)
    memory.end(opened_first)
    answer(third, 8)
    memory.end(opened_third)
    assert read(memory, "k", 8) == 0
    assert read(memory, "k", 8) == 8


def test_an_unknown_fate_is_forgotten() -> None:
    memory = SessionMemory()
    read(memory, "k", 7)
    call = REQUESTS.get("k")
    opened = memory.begin([call])
    answer(call, 7)
    call.error = TimedOut("late")
    memory.end(opened)
    assert read(memory, "k", 7) == 0
    memory.end(memory.begin([REQUESTS.set("k", 1)]))  # cancelled: neither answer nor error
    assert read(memory, "k", 7) == 0


def test_an_invalidation_makes_the_session_forget_everything_also_what_is_under_way() -> None:
    memory = SessionMemory()
    read(memory, "k", 7)
    early = REQUESTS.get("early")
    opened_early = memory.begin([early])
    invalidation = REQUESTS.invalidate_tag("tag")
    opened = memory.begin([invalidation])
    assert invalidation.message[5] == Level.STRICT_QUORUM
    assert read(memory, "meanwhile", 3) == 0
    memory.end(opened)
    answer(early, 5)
    memory.end(opened_early)
    assert [read(memory, key, 1) for key in ("k", "early", "meanwhile")] == [0, 0, 0]


def test_a_token_is_as_good_as_the_memory() -> None:
    memory = SessionMemory()
    for number in range(5):
        read(memory, f"k{number}", 100 + number)
    again = parse_token(memory.token())
    assert again.token() == memory.token()
    assert [read(again, f"k{number}", 1) for number in range(5)] == [100, 101, 102, 103, 104]


def test_a_token_is_short_whatever_was_done_and_keeps_the_last_keys() -> None:
    memory, source = SessionMemory(), random.Random(1)
    for number in range(10 * KEYS_LIMIT):
        read(memory, f"k{number}", source.getrandbits(64) | 1)
        read(memory, "often", 5)
    memory.time = 2**64 - 1
    token = memory.token()
    assert len(token) == TOKEN_LIMIT <= 1_100
    assert set(token) <= SAFE
    assert read(parse_token(token), "often", 5) == 5
    assert read(parse_token(token), f"k{10 * KEYS_LIMIT - 1}", 5) != 0
    assert read(parse_token(token), "k1", 5) == 0


TOKEN = SessionMemory(77, {1: 2, 3: 4}).token()


@pytest.mark.parametrize(
    ("token", "wrong"),
    [
        (b"bytes", "got bytes, expected a string"),
        ("", "got 0 characters"),
        ("x" * (TOKEN_LIMIT + 1), f"expected at most {TOKEN_LIMIT}"),
        (TOKEN[:-1] + "!", "invalid characters"),
        (TOKEN + "\n", "invalid characters"),
        (TOKEN[:-4], "truncated"),
        ("B" + TOKEN[1:], "got format 5, expected format 1"),
        (TOKEN[:9] + ("A" if TOKEN[9] != "A" else "B") + TOKEN[10:], "checksum"),
    ],
)
def test_a_malformed_token_gets_an_error_that_names_what_is_wrong(token: Any, wrong: str) -> None:
    with pytest.raises(InvalidRequest, match=re.escape(wrong)):
        parse_token(token)


@given(st.text(max_size=60) | st.text("AQab-_=", max_size=60))
def test_no_text_makes_anything_but_a_token_or_an_error(text: str) -> None:
    with contextlib.suppress(InvalidRequest):
        assert parse_token(text).token() == text
