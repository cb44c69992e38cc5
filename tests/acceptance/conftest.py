"""Acceptance tests use dynacache as an application does: real nodes, the public clients and third-party servers."""

import importlib.util
import subprocess

import pytest

from tests.acceptance.cluster import CURRENT

RELEASED_COMMIT = "777e9a6"


@pytest.fixture(scope="session")
def released(tmp_path_factory, missing):
    """A directory with the released package, taken from the Git history."""
    if importlib.util.find_spec("typed_settings") is None:
        missing("history", "the released nodes need typed-settings, which is in the dev extra")
    folder = tmp_path_factory.mktemp("released")
    command = ["git", "archive", RELEASED_COMMIT, "dynacache"]
    try:
        archive = subprocess.run(command, cwd=CURRENT, stdout=subprocess.PIPE, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        missing("history", f"needs a Git clone that has commit {RELEASED_COMMIT} (git fetch --unshallow)")
    subprocess.run(["tar", "-xf", "-"], input=archive, cwd=folder, check=True)
    return folder
