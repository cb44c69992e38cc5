"""Log lines are JSON, hide keys, and never block the caller."""

import io
import json
import os
import subprocess
import sys
import time

import pytest

from dynacache.core.events import Note
from dynacache.server.logs import LogWriter


def lines_of(stream: io.StringIO) -> list[dict[str, object]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


@pytest.mark.parametrize(("other", "prefixes"), [(0, ["<7>", "<6>", "<4>", "<3>"]), (1, [""] * 4)])
def test_only_the_journal_gets_priorities(tmp_path, monkeypatch, other, prefixes):
    with (tmp_path / "log").open("w") as stream:
        status = os.fstat(stream.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino + other}")
        log = LogWriter(stream, "debug")
        for level in ("debug", "info", "warning", "error"):
            log.write(Note("event", {}, level))
        log.close()
    assert [line.partition("{")[0] for line in (tmp_path / "log").read_text().splitlines()] == prefixes


def test_a_note_is_one_json_line() -> None:
    stream = io.StringIO()
    log = LogWriter(stream, context={"node": "a"})
    log.write(Note("peer.unreachable", {"peer": "b", "reason": 'said "no"\n', "raw": b"\xff"}, "warning"))
    log.close()
    (line,) = lines_of(stream)
    assert line.pop("time_ms") == pytest.approx(time.time() * 1000, abs=5000)
    assert line == {
        "event": "peer.unreachable",
        "level": "warning",
        "node": "a",
        "peer": "b",
        "reason": 'said "no"\n',
        "raw": "b'\\xff'",
    }


def test_lower_levels_are_left_out() -> None:
    stream = io.StringIO()
    log = LogWriter(stream, level="warning")
    for level in ("debug", "info", "warning", "error", "unheard of"):
        log.write(Note(level, {}, level))
    log.close()
    assert [line["event"] for line in lines_of(stream)] == ["warning", "error"]


def test_keys_are_never_written() -> None:
    stream = io.StringIO()
    log = LogWriter(stream)
    log.write(Note("one", {"key": b"secret"}))
    log.write(Note("two", {"key": b"secret", "keys": [b"secret"]}))
    log.close()
    assert "secret" not in stream.getvalue()
    first, second = lines_of(stream)
    assert str(first["key"]).startswith("hash:")
    assert first["key"] == second["key"]


def test_odd_fields_do_not_end_the_thread() -> None:
    stream = io.StringIO()
    log = LogWriter(stream)
    log.write(Note("one", {"event": "mine", "object": object(), "level": 3}))
    log.write(Note("two", {}))
    log.close()
    assert [line["event"] for line in lines_of(stream)] == ["one", "two"]


def test_a_full_pipe_does_not_block() -> None:
    reading, writing = os.pipe()
    with os.fdopen(writing, "w") as stream:
        log = LogWriter(stream, limit_count=100)
        for number in range(5000):
            log.write(Note("flood", {"number": number, "padding": "x" * 200}))
        assert log.dropped > 3000
        drained = b""
        with os.fdopen(reading, "rb", buffering=0) as reader:
            while b"log.dropped" not in drained:
                log.write(Note("after", {}))
                drained += reader.read(65536) or b""
            log.close()
            stream.flush()


def test_a_closed_pipe_is_survived() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    stream = os.fdopen(writing, "w", buffering=1)
    log = LogWriter(stream)
    for _ in range(3):
        log.write(Note("lost", {}))
    log.close()
    assert log.dropped >= 1
    with pytest.raises(BrokenPipeError):
        stream.close()


def test_a_node_spends_no_memory_on_terminal_output_or_asyncio():
    code = "import sys, dynacache.cli.node; print(*{'asyncio', 'pygments', 'rich'} & sys.modules.keys())"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == []


def test_a_line_that_a_full_disk_has_cut_does_not_spoil_the_next():
    class FullOnce(io.StringIO):
        def write(self, text):
            if self.tell():
                return super().write(text)
            super().write(text[:5])
            raise OSError("no space left")

    log = LogWriter(stream := FullOnce())
    log.write(Note("cut", {}))
    log.write(Note("whole", {}))
    log.close()
    _, *lines = stream.getvalue().splitlines()
    assert [json.loads(line)["event"] for line in lines] == ["log.dropped", "whole"]
