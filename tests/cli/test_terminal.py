"""What commands print in a pseudo-terminal: no word is broken across lines, and pipes get the whole table."""

import io

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rich.cells import cell_len

from dynacache.cli.layout import lay_out, wrap_prose
from dynacache.cli.output import Result, Table, show
from tests.cli.terminal import in_terminal

words = st.text("ab-:.7界", min_size=1, max_size=45)
cells = st.lists(words, min_size=1, max_size=3).map(" ".join)


@st.composite
def tables(draw):
    count = draw(st.integers(2, 9))
    columns, *rows = draw(st.lists(st.tuples(*[cells] * count), min_size=1, max_size=3))
    return Table("", columns, tuple(rows), key_columns=draw(st.integers(1, 2)))


@settings(max_examples=40)
@given(tables(), st.sampled_from([40, 80, 120]))
def test_any_table_keeps_its_words_whole(table, width):
    lines = lay_out(table, width)
    assert [line for line in lines if cell_len(line) > width and (" " in line or "─" in line)] == []
    expected = {word for row in (table.columns, *table.rows) for cell in row for word in cell.split()}
    assert {word for line in lines if "─" not in line for word in line.split()} == expected


def test_commands_in_a_note_stay_whole():
    assert wrap_prose("first run `demo heal` again", 16) == ["first run", "`demo heal`", "again"]
    assert wrap_prose("  export A=1 B=2", 8) == ["  export A=1 B=2"]


@pytest.mark.parametrize(("width", "has_zone"), [(30, False), (80, True)])
def test_only_a_terminal_that_lacks_room_gets_the_narrow_form(width, has_zone):
    rows = (("n1", "-", "a note of some length"),)
    full = Table("", ("node", "zone", "note"), rows)
    result = Result({}, tables=(Table("", full.columns, rows, narrow=(full.without_usual({}),)),))
    assert ("zone" in in_terminal(lambda: show(result, "table"), width)) == has_zone
    show(result, "table", piped := io.StringIO())
    assert "zone" in piped.getvalue()


def test_stored_text_does_not_control_the_terminal():
    result = Result({}, tables=(Table("\x1b[2J", ("key", "\x1b[2J"), (("a\tb", "\x1b[2J"),)),), notes=("\x1b[2J",))
    assert in_terminal(lambda: show(result, "table")).count("\\x1b[2J") == 4


def test_status_has_one_line_for_each_node_and_names_what_is_unusual(command, cores):
    def status():
        return [line.split() for line in in_terminal(lambda: command("cluster status")).splitlines()]

    assert ["node", "address", "state", "partitions", "memory"] in status()
    cores.cluster.kill("n3")
    cores.pause(30)
    shown = status()
    assert [line[:3] for line in shown if line[:1] == ["n3"]] == [["n3", "n3:1", "dead"]]
    assert ["n3:", "dead,", "not", "contacted"] in shown
