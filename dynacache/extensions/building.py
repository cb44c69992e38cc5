"""Brings a folder of binaries up to date. It needs Cython, and none of dynacache's dependencies."""

import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dynacache.extensions.compiler import check_compiler, compile_module, translate
from dynacache.extensions.cores import compiler_count
from dynacache.extensions.modules import BINARIES, binary_paths, source_path


def build(folder: Path = BINARIES, *, sanitized: bool = False, force: bool = False) -> list[str]:
    """Compile the modules that have no current binary, and return their names. Raises BuildError."""
    paths = binary_paths(folder, sanitized=sanitized)
    outdated = [name for name, path in paths.items() if force or not path.exists()]
    if not outdated:
        return []
    check_compiler()

    def replace(name: str, generated: Path) -> None:
        compile_module(name, generated, paths[name], sanitized=sanitized)
        current = paths[name].parent
        for other in current.parent.glob(f"{name}-*"):
            if other != current:
                shutil.rmtree(other, ignore_errors=True)

    longest_first = sorted(outdated, key=lambda name: source_path(name).stat().st_size, reverse=True)
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(compiler_count()) as pool:
        jobs = [pool.submit(replace, name, translate(name, Path(scratch))) for name in longest_first]
    for job in jobs:
        job.result()
    return outdated
