"""Prints each failure of a parallel run when it happens. Pytest's own report comes only at the end."""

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


def pytest_sessionstart(session):
    plugins = session.config.pluginmanager
    if plugins.has_plugin("dsession"):  # xdist's main process
        plugins.register(_Printer(plugins.get_plugin("terminalreporter")))
