"""A report in a narrow terminal."""

from sim.play.wrapping import wrapped


def test_the_last_cell_continues_under_itself_and_no_word_is_broken():
    text = "Hints  7  writes kept for an owner that was away\n\nshort\n"
    assert wrapped(text, 36) == "Hints  7  writes kept for an owner\n          that was away\n\nshort\n"


def test_figures_stay_in_their_columns():
    labeled = "Calls                       1  22  3\nNo write is lost, ever  held  no  no"
    assert (
        wrapped(labeled, 32) == "Calls                   1  22  3\nNo write is lost,\n  ever              held  no  no"
    )
    assert wrapped("Phase  Time  Calls  Failed\nafter  2 s       3       0", 24) == (
        "Phase Time Calls Failed\nafter 2 s      3      0"
    )
