"""What an installed package holds: the simulator as `dynacache.simulator`, and no other name but `dynacache`.

The wheel is built for real and run from another folder, with nothing of this checkout on the path.
"""

import compileall
import os
import re
import zipfile
from importlib.metadata import version
from pathlib import Path

import pytest

from tests import installed_wheel
from tests.installed_wheel import ROOT, build, ran_elsewhere

pytestmark = pytest.mark.slow

wheel = installed_wheel.wheel
installed = installed_wheel.installed

RUN_ONE = ("sim", "--seed", "1", "--no-faults", "--duration-s", "1", "--nodes", "3")


def modules(folder: Path) -> set[str]:
    """The modules under a folder, as paths."""
    return {str(path.relative_to(folder)) for path in folder.rglob("*.py")}


def test_the_wheel_claims_one_name(wheel: zipfile.ZipFile) -> None:
    tops = {name.split("/")[0] for name in wheel.namelist()}
    assert {top for top in tops if not top.endswith(".dist-info")} == {"dynacache"}


def test_the_wheel_carries_the_whole_simulator(installed: Path) -> None:
    assert modules(installed / "dynacache/simulator") == modules(ROOT / "sim")
    carried = installed / "dynacache/simulator/__init__.py"
    assert carried.read_bytes() == (ROOT / "sim/__init__.py").read_bytes()


def test_the_help_of_the_simulator_lists_only_what_users_run(installed: Path, tmp_path: Path) -> None:
    ran = ran_elsewhere(installed, tmp_path, "-m", "dynacache", "sim", "--help")
    listed = set(re.findall(r"^│ ([\w-]+)", ran.stdout, re.MULTILINE))
    assert listed == {"play", "example", "capacity", "membership", "staleness"}


def test_the_wheel_carries_the_dashboard(installed: Path) -> None:
    static = "dynacache/server/gateway/http/dashboard/static"
    assert sorted(os.listdir(installed / static)) == sorted(os.listdir(ROOT / static))


def test_the_wheel_carries_the_simulators_report(installed: Path) -> None:
    carried = sorted(os.listdir(installed / "dynacache/simulator/report/static"))
    assert carried == sorted(os.listdir(ROOT / "sim/report/static"))


def test_the_wheel_runs_a_seed_from_another_folder(installed: Path, tmp_path: Path) -> None:
    # The tests' own interpreter may know the checkout; what it finds first must be the wheel.
    where = ran_elsewhere(installed, tmp_path, "-c", "import dynacache.simulator as s; print(s.__file__)")
    assert where.stdout.startswith(str(installed)), where.stderr
    ran = ran_elsewhere(installed, tmp_path, "-m", "dynacache", *RUN_ONE)
    assert ran.returncode == 0, ran.stderr
    here = ran_elsewhere(ROOT, tmp_path, "-m", "dynacache", *RUN_ONE)
    assert ran.stdout == here.stdout
    assert ran.stdout.splitlines()[-1].endswith(" held")


def test_the_client_works_from_a_bundle_with_only_bytecode(wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    wheel.extractall(tmp_path)
    (tmp_path / "dynacache/common/extensions/_build").mkdir()  # as in a compiled wheel
    compileall.compile_dir(tmp_path, quiet=1, legacy=True)
    for name in modules(tmp_path):
        (tmp_path / name).unlink()
    code = "import dynacache; print(dynacache.__file__, dynacache.Client('memory://').increment('count'))"
    ran = ran_elsewhere(tmp_path, tmp_path, "-c", code)
    assert ran.stdout == f"{tmp_path}/dynacache/__init__.pyc 1\n", ran.stderr


def test_a_module_named_sim_is_not_in_the_way(tmp_path: Path) -> None:
    (tmp_path / "sim.py").write_text("raise RuntimeError('somebody else')", encoding="utf-8")
    ran = ran_elsewhere(ROOT, tmp_path, "-m", "dynacache", "sim", "--help")
    assert ran.returncode == 0, ran.stderr


def test_the_wheel_has_no_folder_for_what_explain_keeps(installed: Path, tmp_path: Path) -> None:
    ran = ran_elsewhere(installed, tmp_path, "-m", "dynacache", "sim", "explain", "--seed", "1", "--store")
    assert (ran.returncode, ran.stdout) == (2, ""), ran.stderr
    assert "use --store PATH" in ran.stderr
    assert ran.stderr.count("\n") == 1


def test_many_seeds_run_in_processes_from_the_wheel(installed: Path, tmp_path: Path) -> None:
    flags = ("--seeds", "2", "--jobs", "2", "--no-faults", "--duration-s", "1", "--nodes", "3")
    ran = ran_elsewhere(installed, tmp_path, "-m", "dynacache", "sim", "run", *flags)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.splitlines()[-1].startswith("2 seeds: 2 held")


def test_the_source_archive_holds_the_simulator(tmp_path: Path) -> None:
    import tarfile

    with tarfile.open(build("build_sdist", tmp_path)) as archive:
        names = {name.split("/", 1)[-1] for name in archive.getnames()}
    assert {
        "sim/__init__.py",
        "sim/runner/run.py",
        "dynacache/simulator/__init__.py",
        "pyproject.toml",
        "hatch_build.py",
    } <= names


def test_the_version_is_that_of_the_package(installed: Path, tmp_path: Path) -> None:
    assert ran_elsewhere(installed, tmp_path, "-m", "dynacache", "--version").stdout.strip() == version("dynacache")
