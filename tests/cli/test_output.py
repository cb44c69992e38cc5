"""Answers: one JSON document whatever the value, tables that are not cut, sentences with exit codes."""

import io
import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.cli.output import Result, Table, jsonable, print_error, show
from dynacache.common.formatting import format_bytes, format_duration, format_timestamp
from dynacache.errors import AddressInUse, NotEnoughReplicas, TimedOut

scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text() | st.binary()
values = st.recursive(
    scalars,
    lambda inner: st.lists(inner) | st.dictionaries(st.text() | st.integers() | st.binary(), inner),
    max_leaves=10,
)


@settings(max_examples=30)
@given(values)
def test_any_value_becomes_one_json_document(value: Any):
    stream = io.StringIO()
    assert show(Result({"value": value}), "json", stream) == 0
    assert stream.getvalue().count("\n") == 1
    assert set(json.loads(stream.getvalue())) == {"value"}


@given(st.binary())
def test_bytes_that_are_no_text_are_marked(content: bytes):
    shown = jsonable(content)
    try:
        assert shown == content.decode()
    except UnicodeDecodeError:
        assert set(shown) == {"base64"}


def test_a_map_is_never_mistaken_for_marked_bytes():
    assert jsonable({"base64": "AA=="}) == {"map": {"base64": "AA=="}}
    assert jsonable({"map": 1}) == {"map": {"map": 1}}


def test_tables_show_every_cell_uncut():
    stream = io.StringIO()
    rows = Table("title [x]", ("key", "value"), (("a", "v" * 150), ("[red]b", None)))
    assert show(Result({}, tables=(rows,)), "table", stream) == 0
    for text in ("title [x]", "key", "v" * 150, "[red]b", "None"):
        assert text in stream.getvalue()


def test_text_and_complaint_go_to_their_own_streams():
    stream, errors = io.StringIO(), io.StringIO()
    answer = Result({}, text="said", error="but", exit_code=3)
    assert show(answer, "table", stream, errors) == 3
    assert (stream.getvalue(), errors.getvalue()) == ("said\n", "but\n")


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (AddressInUse("taken\nby another"), 10),
        (NotEnoughReplicas(""), 4),
        (TimedOut("late"), 5),
        (ValueError("bad"), 1),
    ],
)
def test_errors_are_one_sentence_with_their_code(error: Any, code: int):
    errors = io.StringIO()
    assert print_error(error, errors) == code
    assert errors.getvalue().startswith("dynacache: ")
    assert errors.getvalue().count("\n") == 1
    assert len(errors.getvalue()) > len("dynacache: \n")


def test_remarks_come_after_the_tables_and_not_into_a_document():
    answer = Result({}, tables=(Table("title", ("a",), ((1,),)),), notes=("one", "two"))
    stream = io.StringIO()
    show(answer, "table", stream)
    assert stream.getvalue().endswith("\none\ntwo\n")
    stream = io.StringIO()
    show(answer, "json", stream)
    assert stream.getvalue() == "{}\n"


@pytest.mark.parametrize(
    ("size", "shown"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1536, "1.5 KiB"),
        (8 << 20, "8.0 MiB"),
        (3 << 40, "3.0 TiB"),
        (5 << 50, "5120.0 TiB"),
    ],
)
def test_bytes(size: int, shown: str):
    assert format_bytes(size) == shown


@pytest.mark.parametrize(
    ("milliseconds", "shown"),
    [
        (0, "0 ms"),
        (999, "999 ms"),
        (1_500, "1.5 s"),
        (90_000, "2 min"),
        (5_400_000, "1.5 h"),
        (36 * 3_600_000, "36.0 h"),
        (72 * 3_600_000, "3.0 days"),
    ],
)
def test_spans(milliseconds: int, shown: str):
    assert format_duration(milliseconds) == shown


def test_instants_are_those_of_the_cluster():
    assert format_timestamp(0) == "-"
    assert format_timestamp(1_700_000_000_123) == "2023-11-14 22:13:20.123"


def test_floats_that_json_lacks_become_strings():
    assert jsonable([float("nan"), {"a": float("inf")}, float("-inf"), 1.5]) == [
        "NaN",
        {"a": "Infinity"},
        "-Infinity",
        1.5,
    ]


def test_a_piped_table_has_one_unpadded_line_for_each_row():
    first = Table("title", ("key", "value"), (("a", "v " * 150 + "end"), ("longer", "\x1b[2J")))
    second = Table("", ("count",), ((1,),))
    stream = io.StringIO()
    show(Result({}, tables=(first, second), notes=("note",)), "table", stream)
    rows = ["key     value", "a       " + "v " * 150 + "end", "longer  \\x1b[2J"]
    assert stream.getvalue().splitlines() == ["title", *rows, "", "count", "1", "", "note"]
