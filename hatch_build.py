"""Compiles the node's hot modules with mypyc when a wheel is built with ``DYNACACHE_COMPILE=1``.

The modules are listed in ``pyproject.toml``. The wheel carries their sources too; Python prefers the extensions.
"""

import contextlib
import os
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_VALUES = {"1": True, "true": True, "yes": True, "": False, "0": False, "false": False, "no": False}
_UNITS_LIMIT = 8


def is_wanted() -> bool:
    """Return whether the environment asks for a compiled build."""
    value = os.environ.get("DYNACACHE_COMPILE", "")
    if value.strip().lower() not in _VALUES:
        raise ValueError(f"DYNACACHE_COMPILE: got {value!r}, expected 1 or 0")
    return _VALUES[value.strip().lower()]


def sources(root: Path, settings: dict[str, Any]) -> list[str]:
    """Return the files to compile, relative to the project's root."""
    wanted, unwanted = (
        {path for pattern in settings[name] for path in root.glob(f"dynacache/{pattern}.py")}
        for name in ("compiled", "interpreted")
    )
    return sorted(path.relative_to(root).as_posix() for path in wanted - unwanted if path.name != "__init__.py")


def compile_into(work: Path, files: list[str], level: str = "1") -> None:
    """Build the extensions under ``work / "lib"``, from the sources under the current directory."""
    from mypyc.build import mypycify
    from setuptools import Distribution
    from setuptools.command.build_ext import build_ext

    class InParallel(build_ext):
        """Compiles the library's modules as one unit per core. Their shared header is too large to read for each."""

        def build_extensions(self) -> None:
            serially, cores = self.compiler.compile, min(os.cpu_count() or 1, _UNITS_LIMIT)

            def in_parallel(files: list[str], **options: Any) -> list[str]:
                modules = sorted((each for each in files if "__native_dynacache" in each), key=os.path.getsize)
                units = [work / "c" / f"unit{number}.c" for number in range(cores if modules else 0)]
                for number, unit in enumerate(units):
                    unit.write_text("".join(f'#include "{each}"\n' for each in modules[number::cores]))
                files = [*map(str, units), *(each for each in files if each not in modules)]
                with ThreadPoolExecutor(cores) as pool:
                    return [made for made, *_ in pool.map(lambda each: serially([each], **options), files)]

            self.compiler.compile = in_parallel
            super().build_extensions()

    flags = ["--config-file=", "--ignore-missing-imports", "--follow-imports=silent", f"--cache-dir={work / 'mypy'}"]
    extensions = mypycify(
        [*flags, *files],
        opt_level=level,
        debug_level="0",
        multi_file=True,
        group_name="dynacache.compiled",
        target_dir=str(work / "c"),
    )
    command = InParallel(Distribution({"ext_modules": extensions}))
    command.build_lib, command.build_temp = str(work / "lib"), str(work / "objects")
    command.include_dirs = [str(work / "c" / "dynacache")]  # where mypyc puts the headers of that library
    command.ensure_finalized()
    command.run()


class Compile(BuildHookInterface):
    """Adds the extensions to a wheel. An editable install is never compiled."""

    work: Path | None = None

    def dependencies(self) -> list[str]:
        """mypyc reads the types of the node's own dependencies."""
        return [*self.config["tools"], *self.metadata.core.dependencies] if is_wanted() else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Compile, before the wheel's files are collected."""
        if version == "editable" or not is_wanted():
            return
        self.work = Path(tempfile.mkdtemp(prefix="dynacache-build-"))
        with contextlib.chdir(self.root):
            compile_into(self.work, sources(Path(self.root), self.config))
        built = self.work / "lib"
        build_data["force_include"] |= {str(path): path.relative_to(built).as_posix() for path in built.rglob("*.so")}
        build_data.update(pure_python=False, infer_tag=True)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the intermediate files."""
        if self.work is not None:
            shutil.rmtree(self.work)
