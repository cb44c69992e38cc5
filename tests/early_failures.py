"""Prints each failure of a parallel run when it happens. Pytest's own report comes only at the end.

If DYNACACHE_TEST_FAILURES names a file, it also gets the id of each failed test.
"""

import os
import re
from pathlib import Path

import attrs
import pytest

_LINES_SHOWN = 25


@attrs.define(eq=False)
class _Printer:
    terminal: pytest.TerminalReporter

    def pytest_runtest_logreport(self, report):
        if report.failed:
            lines = [f"FAILED {report.nodeid}", *report.longreprtext.splitlines()[-_LINES_SHOWN:]]
            self.terminal.write("".join(f"\n!! {line:.300}" for line in lines) + "\n", flush=True)
            if path := os.environ.get("DYNACACHE_TEST_FAILURES"):
                _append_id(Path(path), report.nodeid)


def _append_id(path, node_id):
    """xdist adds a test's group to its id."""
    with path.open("a", encoding="utf-8") as file:
        file.write(re.sub(r"@[^\]]*$", "", node_id) + "\n")


def pytest_sessionstart(session):
    plugins = session.config.pluginmanager
    if plugins.has_plugin("dsession"):  # xdist's main process
        plugins.register(_Printer(plugins.get_plugin("terminalreporter")))
