"""Polling for --wait."""

import pytest

from dynacache.cli import progress
from dynacache.errors import InvalidRequest, UnavailableError


@pytest.fixture
def wait(monkeypatch):
    """Wait on polls that return or raise the given outcomes in turn."""
    monkeypatch.setattr(progress, "sleep", lambda _: None)

    def run(*outcomes):
        remaining = iter(outcomes)

        def poll():
            if isinstance(outcome := next(remaining), Exception):
                raise outcome
            return outcome

        progress.wait_for(poll, "it continues")

    return run


def test_progress_is_printed_when_it_changes(wait, capsys):
    wait((False, "a"), OSError("refused"), (False, "a"), (True, "b"))
    assert capsys.readouterr().err == "a\nb\n"


def test_a_long_outage_ends_the_wait(wait):
    with pytest.raises(UnavailableError, match=r"no response for 30 s \(refused\); it continues"):
        wait(*[UnavailableError("refused")] * 61)


def test_an_invalid_request_is_not_retried(wait):
    with pytest.raises(InvalidRequest):
        wait(InvalidRequest("no such node"))
