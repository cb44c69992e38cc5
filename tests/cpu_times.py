"""Adds CPU time by test folder, and the costliest files, to the output of ``pytest --durations``.

A test's time includes its fixtures, and the child processes that were waited for during it.
"""

import os
from collections import Counter
from pathlib import PurePosixPath

import pytest

_FILES_SHOWN = 15
_counted_s = pytest.StashKey[float]()


def _used_s():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def pytest_collection_finish(session):
    session.stash[_counted_s] = _used_s()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """The figure is an attribute of the report, which takes it from a worker to the main process."""
    report = yield
    used_s = _used_s()
    report.cpu_s = used_s - item.session.stash[_counted_s]
    item.session.stash[_counted_s] = used_s
    return report


def pytest_terminal_summary(terminalreporter, config):
    if config.option.durations is None:
        return
    by_folder, by_file = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if hasattr(report, "cpu_s"):
                path = PurePosixPath(report.nodeid.partition("::")[0])
                by_folder["/".join(path.parent.parts[:3])] += report.cpu_s
                by_file[str(path)] += report.cpu_s
    for title, rows in (("by folder", by_folder.most_common()), ("by file", by_file.most_common(_FILES_SHOWN))):
        terminalreporter.write_sep("=", f"CPU time {title}")
        for name, cpu_s in rows:
            terminalreporter.write_line(f"{cpu_s:8.1f}s {name}")
