"""Brings a folder of binaries up to date. It needs Cython, and none of dynacache's dependencies."""

import itertools
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dynacache.common.extensions.compiler import check_compiler, compile_module, translate
from dynacache.common.extensions.cores import compiler_count
from dynacache.common.extensions.modules import BINARIES, binary_paths, source_path


def build(folder: Path = BINARIES, *, sanitized: bool = False, force: bool = False) -> None:
    """Compile the modules that have no current binary. Raises BuildError.

    It prints a line as each module begins and ends. Pip turns its spinner for each line, and shows them with ``-v``.
    """
    paths = binary_paths(folder, sanitized=sanitized)
    outdated = [name for name, path in paths.items() if force or not path.exists()]
    if not outdated:
        return
    check_compiler()
    terminal = sys.stderr  # `translate` redirects it, while other threads finish their modules
    compiled_counts = itertools.count(1)

    def report(step: str) -> None:
        terminal.write(f"{step}\n")
        terminal.flush()

    def replace(name: str, generated: Path) -> None:
        compile_module(name, generated, paths[name], sanitized=sanitized)
        current = paths[name].parent
        for other in current.parent.glob(f"{name}-*"):
            if other != current:
                shutil.rmtree(other, ignore_errors=True)
        report(f"compiled {name} ({next(compiled_counts)} of {len(outdated)})")

    longest_first = sorted(outdated, key=lambda name: source_path(name).stat().st_size, reverse=True)
    jobs = []
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(compiler_count()) as pool:
        for name in longest_first:
            report(f"compiling {name}")
            jobs.append(pool.submit(replace, name, translate(name, Path(scratch))))
    for job in jobs:
        job.result()
