"""The log of bugs is bounded."""

from dynacache.core.runtime.bugs import INTERVAL_S, LOCATIONS_LIMIT, BugLog


def raised_at(line):
    try:
        exec(compile("\n" * (line - 1) + "1 / 0", "module.py", "exec"))
    except ZeroDivisionError as error:
        return error


def test_only_some_locations_are_logged_in_an_interval_and_the_next_line_counts_the_others():
    log = BugLog()
    logged = [log.add(raised_at(line), 0.0) for line in [1, 1, *range(2, LOCATIONS_LIMIT + 3)]]
    assert [bool(fields) for fields in logged] == [True, False, *[True] * (LOCATIONS_LIMIT - 1), False, False]
    fields = log.add(ExceptionGroup("tasks", [raised_at(1)]), INTERVAL_S)
    assert (fields["suppressed"], fields["at"].split()[-1]) == (2, "module.py:1")
    assert log.count == LOCATIONS_LIMIT + 4
