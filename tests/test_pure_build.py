"""Runs the tests that the compiled build leaves out (`builds.in_pure_build`), a file at a time."""

import os
import subprocess
import sys

import pytest

from dynacache.common.extensions.loading import VARIABLE, Mode
from dynacache.common.extensions.modules import ROOT

FILES = sorted(path for path in ROOT.glob("tests/**/test_*.py") if b"\n@in_pure_build\n" in path.read_bytes())


@pytest.mark.slow
@pytest.mark.virtual_time
@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_in_another_process(path):
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--timeout=0", "-k", "in_pure_build", path]
    environment = os.environ | {VARIABLE: Mode.OFF.value, "PYTEST_ADDOPTS": ""}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == pytest.ExitCode.OK, done.stdout + done.stderr
