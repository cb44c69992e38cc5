"""The run as a whole is for real processes (tests/processes); here is what ends it early."""

from collections.abc import Callable

from tests.cli.conftest import Ran


def test_a_cluster_that_is_not_there_is_named(command: Callable[..., Ran]) -> None:
    ran = command("bench", "--types", "--server", "127.0.0.1:1")
    assert ran.code == 4
    assert ran.err.startswith("dynacache: cannot reach 127.0.0.1:1")
