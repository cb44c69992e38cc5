"""Atomic batches read from a file or standard input."""

import io
import sys

import pytest

from dynacache.errors import ConditionFailed


@pytest.fixture
def atomic(command, fake_client, monkeypatch):
    def run(*lines):
        monkeypatch.setattr(sys, "stdin", io.StringIO("\n".join(lines)))
        return command("atomic - --level all")

    return run


def test_lines_become_one_batch(atomic, fake_client):
    ran = atomic(
        "SET {t}a#1 ' #two' 10m # it's a comment", "", "# comment", "increment {t}n 5", "append {t}a#1 !", "delete {t}x"
    )
    assert fake_client.calls[0] == ("atomic", "all")
    assert fake_client.calls[1][1] == ("set", ("{t}a#1", " #two"), {"ttl": 600})
    assert ran.record == {"applied": True, "results": [True, 5, 6, False]}
    assert list(ran.rows) == [1, 4, 5, 6]


def test_a_failed_condition_names_its_line(atomic, fake_client):
    fake_client.errors["run"] = error = ConditionFailed("no")
    error.positions = (1,)
    ran = atomic("set a 1", "", "add a 2")
    assert (ran.code, ran.record) == (3, {"applied": False, "lines": [3]})
    assert "line 3" in ran.err


@pytest.mark.parametrize(
    ("line", "message"),
    [
        *((line, "expected one of set") for line in ("get a", "set a", "delete a b", "rm")),
        ("set 'a", "quotation"),
        ("increment a few", "got 'few', expected a whole number"),
        ("set a Ada Lovelace", "got 'Lovelace', expected a TTL"),
    ],
)
def test_a_bad_line_is_named_before_connecting(atomic, opened, line, message):
    ran = atomic("set a 1", line)
    assert (ran.code, opened) == (2, [])
    assert "line 2" in ran.err
    assert message in ran.err


def test_no_operations(atomic, command):
    assert "at least one operation" in atomic("# nothing").err
    assert "cannot read" in command("atomic /does/not/exist").err
