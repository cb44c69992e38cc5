"""Runs the quick tests of the packages that differ from a branch: ``python -m tests.changed main``.

A change can also break the tests of the packages that import it. Only ``just check`` finds that.
"""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BASE_VARIABLE = "DYNACACHE_TEST_CHANGED_SINCE"
"""With a branch in this variable, `test_architecture.py` checks only the modules that differ from it."""

_PACKAGES = (
    "cli/backup",
    "cli/bench",
    "cli/harness",
    "cli/terminal",
    "server/compiled",
    "server/gateway",
    "server/in_process",
)
"""A change in one of these, or in a package of ``common`` or ``core``, does not select the tests of the whole layer."""
_OF_INTEGRATIONS = ["processes/test_django*.py", "processes/test_savepoints.py", "processes/test_stores.py"]
_ELSEWHERE = {
    "__init__": ["test_init.py"],
    "caching": ["caching", "client", *_OF_INTEGRATIONS],
    "client": ["caching", "client"],
    "core/backup": ["cli/backup"],
    "common/interests": ["client/test_watching.py"],
    "common/formatting": ["cli/test_output.py"],
    "contrib": ["caching", "client", *_OF_INTEGRATIONS],
    "server/in_process": ["client/io/test_memory.py"],
    "simulator": ["sim"],
    "testing": ["client/io/test_memory.py"],
}
"""The tests of the packages that have none, or not all, under their own name."""
_OF_THE_MANUAL = ["test_docs.py", "test_manual_shape.py", "test_*_page*.py"]


def changed_files(base, root=ROOT):
    """Return the paths that have changed since this checkout left ``base``, with uncommitted and untracked ones."""
    commands = (
        ["diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--"],
        ["ls-files", "-z", "--others", "--exclude-standard"],
    )
    paths = set()
    for command in commands:
        done = subprocess.run(["git", *command], cwd=root, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(f"cannot compare with {base!r}: {done.stderr.strip()}")
        paths.update(map(Path, filter(None, done.stdout.split("\0"))))
    return sorted(paths)


def _package_of(path):
    """Return the layer or the package of a file in the product or the tests, as a path."""
    parts = path.with_suffix("").parts[1:]
    is_narrower = parts[0] in ("common", "core") or "/".join(parts[:2]) in _PACKAGES
    return "/".join(parts[:2]).removesuffix("/__init__") if is_narrower else parts[0]


def _patterns(path):
    match path.parts:
        case ("dynacache", _, *_):
            package = _package_of(path)
            layer, slash, name = package.rpartition("/")
            return _ELSEWHERE.get(package, [package, f"{layer}{slash}test_{name}.py"])
        case ("sim", *_):
            return ["sim"]
        case ("tests", "acceptance", *_):
            return []
        case ("tests", *inside) if path.match("test_*.py"):
            return ["/".join(inside)]
        case ("tests", _, _, *_):
            return [_package_of(path)]
        case (top, *_) if top == "docs" or path.suffix == ".md":
            return _OF_THE_MANUAL
    return []


def covering(path):
    """Return the test files and folders for a changed path."""
    return sorted(found.relative_to(ROOT) for pattern in _patterns(path) for found in (ROOT / "tests").glob(pattern))


def main(base, *arguments):
    """Run pytest with further ``arguments``, and return its exit code."""
    selected = {Path("tests/test_architecture.py")}
    for path in changed_files(base):
        found = covering(path)
        selected.update(found)
        if not found:
            sys.stderr.write(f"No quick tests are selected for {path}\n")
    outermost = sorted(path for path in selected if selected.isdisjoint(path.parents))
    options = ["-m", "not slow", "--numprocesses", "auto", "--dist", "loadgroup", *arguments]
    options += ["--deselect", "tests/test_architecture.py::test_there_is_something_to_check"]
    environment = os.environ | {BASE_VARIABLE: base, "PYTHONDONTWRITEBYTECODE": ""}
    return subprocess.call([sys.executable, "-m", "pytest", *options, *outermost], cwd=ROOT, env=environment)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:] or ["main"]))
