"""Run commands in this process, against a fake client or against node cores in virtual time."""

import attrs
import pytest

from dynacache.cli import command as command_module
from dynacache.cli import main, progress
from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.cli.output import Result, show
from tests.cli.core_client import CoreClient
from tests.cli.fakes import FakeClient


@attrs.frozen
class Ran:
    """The outcome of one command line."""

    code: int
    out: str
    err: str
    result: Result | None = attrs.field(default=None, eq=False)

    @property
    def record(self):
        return self.result.record

    @property
    def rows(self):
        """The rows of the first table, by their first cell."""
        return {row[0]: row for row in self.result.tables[0].rows}


@pytest.fixture
def command(capsys, monkeypatch):
    """Run a command line, given as separate arguments or as one string."""

    def run(*arguments):
        results = [None]
        monkeypatch.setattr(
            command_module, "show", lambda result, output: results.append(result) or show(result, output)
        )
        code = main(arguments[0].split() if len(arguments) == 1 else arguments)
        captured = capsys.readouterr()
        return Ran(code, captured.out, captured.err, results[-1])

    return run


@pytest.fixture
def opened():
    """The connections that commands have opened."""
    return []


@pytest.fixture
def use_client(opened, monkeypatch):
    """Make commands use the given client."""

    def use(client):
        monkeypatch.setattr(command_module, "open_client", lambda connection: opened.append(connection) or client)
        monkeypatch.setattr(LocalCluster, "connect", lambda *_: client)
        return client

    return use


@pytest.fixture
def fake_client(use_client):
    return use_client(FakeClient())


@pytest.fixture
def cores(use_client, monkeypatch):
    """Three node cores. Waiting advances their virtual time."""
    client = use_client(CoreClient())
    monkeypatch.setattr(progress, "sleep", client.pause)
    return client
