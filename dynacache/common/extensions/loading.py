"""Chooses between the compiled modules and pure Python, once for each process.

Compiled modules call each other's C functions, so either all of them are used or none.

They need the GIL, and importing one makes a free-threaded Python turn it on. So they are used there only if the GIL is
asked for.
"""

import enum
import functools
import os
import sys
import warnings
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynacache.common.extensions.modules import BINARIES, binary_paths

VARIABLE: Final = "DYNACACHE_COMPILED"


class BuildError(ValueError):
    """The compiled modules cannot be built or used."""


class Mode(enum.Enum):
    """The values of `VARIABLE`, which applies both to installing and to running."""

    OPTIONAL = ""
    OFF = "0"
    REQUIRED = "1"
    SANITIZED = "sanitized"


def requested_mode() -> Mode:
    """Return the mode that the environment selects."""
    value = os.environ.get(VARIABLE, "")
    try:
        return Mode(value)
    except ValueError:
        raise BuildError(f"{VARIABLE}: got {value!r}, expected 0 or 1") from None


def is_compiled(module: str | None = None) -> bool:
    """Whether this process uses the compiled build, or the binary of one module."""
    return bool(_binaries()) if module is None else module in _binaries()


def build_name() -> str:
    """Return the name of this process's build, for logs and reports."""
    return "compiled" if is_compiled() else "python"


def slow_build_warning() -> str | None:
    """Return a warning if nodes will run as pure Python without being configured to."""
    if requested_mode() is not Mode.OPTIONAL or _installed_binaries():
        return None
    return (
        "dynacache runs as pure Python, which is much slower, because its compiled modules are missing or outdated;"
        " install a C compiler and Python's headers, and then install dynacache again with pip's --force-reinstall and"
        f" --no-cache-dir, or set {VARIABLE}=0 to accept this build"
    )


def ask_for_gil() -> None:
    """Let this process and its children use the compiled modules on a free-threaded Python. Call it before imports."""
    if not _may_use_gil():
        os.environ.setdefault("PYTHON_GIL", "1")
        warnings.filterwarnings("ignore", "The global interpreter lock", RuntimeWarning)


def binary_folders(package: str) -> list[str]:
    """Return the folders that a package puts first in its ``__path__``, so that imports find its binaries."""
    return [str(path.parent) for name, path in _binaries().items() if name.rpartition(".")[0] == package]


@functools.cache
def _binaries() -> dict[str, Path]:
    if requested_mode() is Mode.OPTIONAL and not _may_use_gil():
        return {}
    return _installed_binaries()


def _may_use_gil() -> bool:
    # Not `sys._is_gil_enabled`, which is also true while another thread imports any extension module.
    is_free_threaded = getattr(sys, "abiflags", "").startswith("t")
    return not is_free_threaded or sys._xoptions.get("gil", os.environ.get("PYTHON_GIL")) == "1"


@functools.cache
def _installed_binaries() -> dict[str, Path]:
    mode = requested_mode()
    if mode is Mode.OFF or (mode is Mode.OPTIONAL and not BINARIES.is_dir()):
        return {}
    with suppress(FileNotFoundError):  # A bundle may have only bytecode, and no source to check the binaries against.
        paths = binary_paths(sanitized=mode is Mode.SANITIZED)
        if all(path.exists() for path in paths.values()):
            return paths
    if mode is Mode.OPTIONAL:
        return {}
    raise BuildError(
        f"{VARIABLE} is {mode.value}, but the compiled modules are missing or older than their source;"
        " install dynacache again with a C compiler"
    )
