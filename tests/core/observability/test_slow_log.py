"""The slow log's limits, and which requests the meter gives it."""

from dynacache.common.wire.messages import DONE, GET, SCAN
from dynacache.core.observability.activity import Activity
from dynacache.core.observability.requests import RequestMeter
from dynacache.core.observability.slow_log import ENTRIES_LIMIT, WORDS_LIMIT, Sender, SlowLog
from dynacache.core.security.grants import Grant, TokenRole

SENDER = Sender("redis", "10.0.0.1:5000", "shop")


def test_the_log_and_its_entries_are_bounded():
    log = SlowLog(0.01, lambda: 7)
    for second in range(ENTRIES_LIMIT + 2):
        log.add(second, second + 0.5, SENDER, [b"RPUSH", bytes(1_000), *[b"x"] * 98], [])
    newest, *_, oldest = log.entries()
    assert (newest.id, oldest.id, newest.duration_us) == (ENTRIES_LIMIT + 1, 2, 500_000)
    assert len(newest.words) == WORDS_LIMIT
    assert (newest.words[1], newest.words[-1]) == (bytes(128) + b"... (872 more bytes)", b"... (69 more arguments)")


def test_a_pipeline_has_one_entry_for_its_slowest_request():
    log = SlowLog(0.01, lambda: 7)
    for ended_s, key in ((1.1, b"a"), (1.2, b"b")):
        log.add(1, ended_s, SENDER, [b"GET", key], [key])
        log.add(1, ended_s, SENDER._replace(address=key.decode()), [b"PING"], [])
    log.add(1.1, 1.4, SENDER, [b"GET", b"c"], [b"c"])
    words = [entry.shown_words for entry in log.entries() if entry.sender == SENDER]
    assert words == [(b"GET", b"c"), (b"GET", b"b", b"... (and 1 more in its pipeline)")]
    assert len(log.entries()) == 4


def test_a_limited_token_sees_only_its_own_keys():
    log = SlowLog(0.01, lambda: 7)
    log.add(0, 1, SENDER, [b"MSET", b"a:1", b"value", b"b:1", b"secret"], [b"a:1", b"b:1"])
    log.add(1, 2, SENDER, [b"KEYS", b"b:*"], [])
    limited = Grant("a", TokenRole.READ, b"", prefixes=(b"a:",))
    assert [entry.words for entry in log.entries(limited)] == [(b"MSET", b"a:1")]


def test_a_busy_meter_times_every_scan_without_counting_it_twice():
    slow = []
    meter = RequestMeter(Activity(1), 0.01, lambda sample, _: slow.append(sample.describe()))
    meter.countdown = 100
    meter.arrived(1, [[GET, 1, b"key"], [SCAN, 2, None], [SCAN, 3, None]], 0.0)
    meter.sent(meter.answered({1: [[DONE, 2]]}), 0.001)
    meter.sent(meter.answered({1: [[DONE, 1], [DONE, 3]]}), 0.02)
    assert slow == [([b"SCAN"], [])]
    assert sum(meter.latency["scan"]) == 0
