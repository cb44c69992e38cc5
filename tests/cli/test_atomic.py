"""Appends, lengths, parts, and lines that are done as one, on a fake cluster."""

from pathlib import Path
from typing import Any

import pytest

from dynacache.cli import atomic, data
from dynacache.errors import ConditionFailed, InvalidRequest
from tests.cli.fakes import FakeClient


def test_texts_are_appended_measured_and_cut() -> None:
    client = FakeClient({b"raw": b"\xffab"})
    assert atomic.append(client, "log", "one ", None).text == "4"
    assert atomic.append(client, "log", "two", "all").record == {"key": "log", "length": 7}
    assert atomic.length(client, "log", None).text == "7"
    assert atomic.part(client, "log", -3, None, None).text == "two"
    assert atomic.part(client, "raw", 0, 2, None).text == "\\xffa"
    assert atomic.part(client, "none", 0, 2, None).exit_code == 3


def test_lines_are_done_as_one() -> None:
    client = FakeClient({b"{t}n": 2})
    lines = ["set {t}a 'two words' 60", "", "# a comment", "increment {t}n 5", "append {t}a !", "delete {t}x"]
    answer = atomic.atomic(client, lines, "all")
    assert client.calls[0] == ("atomic", "all")
    assert client.calls[1][1] == ("set", ("{t}a", "two words"), {"ttl": 60.0})
    assert answer.record == {"applied": True, "results": [True, 7, 10, True]}
    assert [row[0] for row in answer.tables[0].rows] == [1, 4, 5, 6]


def test_a_condition_that_does_not_hold_is_told_by_its_line() -> None:
    error = ConditionFailed("no")
    error.positions = (1,)
    client = FakeClient(errors={"run": error})
    answer = atomic.atomic(client, ["set a 1", "", "add a 2"], None)
    assert (answer.exit_code, answer.record) == (3, {"applied": False, "lines": [3]})
    assert "line 3" in answer.complaint


@pytest.mark.parametrize("line", ["get a", "set a", "delete a b", "increment a b", "set 'a", "touch a soon", "rm a"])
def test_a_line_that_says_nothing_is_named(line: str) -> None:
    client = FakeClient()
    with pytest.raises(InvalidRequest, match="line 2"):
        atomic.atomic(client, ["set a 1", line], None)
    assert client.calls == []


def test_a_number_that_is_none_is_shown() -> None:
    with pytest.raises(InvalidRequest, match="line 1: got 'Lovelace', expected a TTL"):
        atomic.atomic(FakeClient(), ["set a Ada Lovelace"], None)
    with pytest.raises(InvalidRequest, match="line 1: got 'few', expected a whole number"):
        atomic.atomic(FakeClient(), ["increment a few"], None)


def test_where_lines_come_from(tmp_path: Path) -> None:
    (tmp_path / "lines").write_text("set a 1\n")
    assert atomic.lines_of(str(tmp_path / "lines")) == ["set a 1"]
    with pytest.raises(InvalidRequest, match="cannot read"):
        atomic.lines_of(str(tmp_path / "none"))
    with pytest.raises(InvalidRequest, match="at least one line"):
        atomic.atomic(FakeClient(), [], None)


def test_versions_and_previous_values_of_single_keys() -> None:
    client = FakeClient({b"k": "old"})
    plain: dict[str, Any] = {"ttl": None, "only_if_absent": False, "only_if_present": False, "level": None}
    assert data.set_value(client, "k", "new", version="02", **plain).exit_code == 3
    answer = data.set_value(client, "k", "new", version="01ff", previous=True, **plain)
    assert (answer.text, answer.record["previous"]) == ("old", "old")
    with pytest.raises(InvalidRequest, match="--if-version"):
        data.set_value(client, "k", "new", version="no hex", **plain)
    assert data.delete(client, "k", None, previous=True).text == "new"
    assert data.delete(client, "k", None, previous=True).exit_code == 3
