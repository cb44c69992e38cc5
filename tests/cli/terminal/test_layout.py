"""Tables and prose in a given width: no word is broken, and figures stay in their columns."""

from hypothesis import given, settings
from hypothesis import strategies as st
from rich.cells import cell_len

from dynacache.cli.terminal.layout import lay_out, lay_out_unwrapped, wrap_prose
from dynacache.cli.terminal.tables import Table

LATENCIES = Table("", ("Phase", "Median latency", "Slowest"), (("before", "1.1 ms", "5 s"),), right_aligned=(1, 2))
words = st.text("ab-:.7界", min_size=1, max_size=45)
cells = st.lists(words, min_size=1, max_size=3).map(" ".join)


@st.composite
def tables(draw):
    count = draw(st.integers(2, 9))
    columns, *rows = draw(st.lists(st.tuples(*[cells] * count), min_size=1, max_size=3))
    right_aligned = draw(st.sets(st.integers(0, count - 1)))
    return Table("", columns, tuple(rows), key_columns=draw(st.integers(1, 2)), right_aligned=right_aligned)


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


def test_headings_wrap_before_a_figure_loses_its_unit():
    assert lay_out(LATENCIES, 24) == [
        "Phase    Median  Slowest",
        "        latency",
        "────────────────────────",
        "before   1.1 ms      5 s",
    ]


def test_a_column_keeps_its_alignment_in_a_second_table():
    assert lay_out(LATENCIES, 20)[-3:] == ["Phase   Slowest", "───────────────", "before      5 s"]


def test_a_pipe_gets_one_line_for_each_row():
    assert lay_out_unwrapped(LATENCIES) == ["Phase   Median latency  Slowest", "before          1.1 ms      5 s"]


def test_a_table_without_headings_has_no_rule_and_a_long_cell_continues_under_itself():
    table = Table("", ("", "", ""), (("Hints", 7, "writes kept for an owner that was away"),))
    assert lay_out(table, 36) == ["Hints  7  writes kept for an owner", "          that was away"]
