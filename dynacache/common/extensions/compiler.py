"""Runs Cython and the C compiler. This file is part of every binary's hash, because it has their flags."""

import contextlib
import gc
import io
import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Final

from dynacache.common.extensions.loading import VARIABLE, BuildError, Mode
from dynacache.common.extensions.modules import ROOT, TYPED_MODULES, source_path

_COMMON_FLAGS: Final = ("-shared", "-fPIC", "-fwrapv", "-fno-strict-aliasing", "-Werror=implicit-function-declaration")
_RELEASE_FLAGS: Final = ("-O2", "-DNDEBUG")
_TYPED_FLAGS: Final = ("-O1", "-DNDEBUG")  # These modules mostly call Python's API, and -O2 compiles far longer.
_SANITIZER_FLAGS: Final = ("-O0", "-g1", "-fsanitize=address")
_TYPED_DIRECTIVES: Final = (
    "-Xannotation_typing=False",  # the annotations are for mypy
    "-Xinfer_types=True",
    "-Xoverflowcheck=True",  # arithmetic raises OverflowError where C would wrap around
    "-Xnonecheck=True",
    "-Xbinding=False",
    "-Xauto_pickle=False",
)


class NoCompiler(BuildError):
    """This machine cannot build any extension module."""


def check_compiler() -> None:
    """Raise NoCompiler unless a library that includes Python's headers compiles, and loads in this interpreter."""
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, "probe.c")
        source.write_text(
            '#include <Python.h>\nstatic PyModuleDef probe = {PyModuleDef_HEAD_INIT, "probe"};\n'
            "PyMODINIT_FUNC PyInit_probe(void) { return PyModuleDef_Init(&probe); }\n"
        )
        try:
            _compile_c(source, source.with_suffix(".so"), _RELEASE_FLAGS)
            _run(sys.executable, "-c", f"import sys; sys.path.insert(0, {folder!r}); import probe")
        except BuildError as error:
            raise NoCompiler(f"no working C compiler with Python's headers: {error}") from None


def translate(name: str, folder: Path) -> Path:
    """Write a module's C source into a folder, and return its path. Only one thread may call this.

    Cython runs in this process, because starting it takes several times as long as translating a module.
    """
    try:
        from Cython.Compiler import CmdLine, Main
    except ImportError as error:
        raise BuildError(f"cannot run Cython: {error}") from None
    source = source_path(name).relative_to(ROOT)
    generated = folder / f"{name}.c"
    directives = _TYPED_DIRECTIVES if name in TYPED_MODULES else ()
    arguments = ["-3", "-I.", *directives, "--module-name", name, "-o", str(generated), str(source)]
    gc.disable()  # Cython's syntax trees live until the end, so collections would free nothing.
    try:
        with contextlib.chdir(ROOT), contextlib.redirect_stderr(io.StringIO()) as messages:
            options, sources = CmdLine.parse_command_line(arguments)
            result = Main.compile(sources, options)
    except Exception as error:  # An install falls back to pure Python even if Cython crashes.
        raise BuildError(f"Cython failed on {source}: {error!r}") from error
    finally:
        gc.enable()
    if result.num_errors:
        raise BuildError(f"Cython failed on {source}\n{messages.getvalue()}".rstrip())
    return generated


def compile_module(name: str, generated: Path, binary: Path, *, sanitized: bool) -> None:
    """Compile a module's C source. The binary appears whole or not at all."""
    release_flags = _TYPED_FLAGS if name in TYPED_MODULES else _RELEASE_FLAGS
    flags = _SANITIZER_FLAGS if sanitized else release_flags
    binary.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=binary.parent) as folder:
        linked = Path(folder, binary.name)
        _compile_c(generated, linked, (*flags, f"-I{source_path(name).parent}"))
        linked.replace(binary)


def sanitizer_environment() -> dict[str, str]:
    """Return the variables with which Python runs the sanitized binaries. This needs Linux."""
    return {
        VARIABLE: Mode.SANITIZED.value,
        "LD_PRELOAD": _run(*_compiler(), "-print-file-name=libasan.so").strip(),
        "ASAN_OPTIONS": "detect_leaks=0",  # Python does not free everything at exit
        "PYTHONMALLOC": "malloc",  # Python's own allocator hides the bounds of small objects
    }


def _compiler() -> list[str]:
    return shlex.split(os.environ.get("CC") or "cc")


def _compile_c(source: Path, binary: Path, flags: tuple[str, ...]) -> None:
    includes = [f"-I{sysconfig.get_path(name)}" for name in ("include", "platinclude")]
    linking = ["-undefined", "dynamic_lookup"] if sys.platform == "darwin" else []
    user_flags = shlex.split(os.environ.get("CFLAGS", "")) + shlex.split(os.environ.get("LDFLAGS", ""))
    _run(*_compiler(), *_COMMON_FLAGS, *flags, *includes, *linking, *user_flags, source, "-o", binary)


def _run(*command: str | Path) -> str:
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, errors="replace", check=False)
    except OSError as error:
        raise BuildError(f"cannot run {command[0]}: {error.strerror}") from None
    if done.returncode:
        raise BuildError(f"{shlex.join(map(str, command))} failed\n{done.stdout}{done.stderr}".rstrip())
    return done.stdout
