"""What commands print in a pseudo-terminal: no word is broken across lines, and pipes get the whole table."""

import io

import pytest

from dynacache.cli.output import Result, Table, show
from tests.cli.pseudo_terminal import in_terminal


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
