"""Fixtures that build this checkout's wheel without compiling, and run it from another folder."""

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
BUILD = "import sys; from hatchling.build import {0}; {0}(sys.argv[1])"


def build(hook: str, folder: Path) -> Path:
    """Build one archive of the project with its build backend; returns its path."""
    command = [sys.executable, "-c", BUILD.format(hook), str(folder)]
    subprocess.run(command, cwd=ROOT, env=os.environ | {"DYNACACHE_COMPILED": "0"}, check=True, capture_output=True)
    (archive,) = folder.iterdir()
    return archive


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> zipfile.ZipFile:
    """The wheel of this checkout."""
    return zipfile.ZipFile(build("build_wheel", tmp_path_factory.mktemp("wheel")))


@pytest.fixture(scope="module")
def installed(wheel: zipfile.ZipFile, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder into which the wheel was unpacked, as an installer does with one of pure Python."""
    folder = tmp_path_factory.mktemp("installed")
    wheel.extractall(folder)
    return folder


def ran_elsewhere(installed: Path, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Python in a folder of its own; `-I` would hide the path, so the script's folder is what it sees first."""
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PYTEST", "DYNACACHE"))
    }
    environment["PYTHONPATH"] = str(installed)
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
