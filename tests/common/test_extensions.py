"""The optional build, on a copy of its code with one small module."""

import os
import re
import shutil
import subprocess
import sys
import zipfile

import pytest

from dynacache.common.extensions.compiler import NoCompiler, check_compiler
from dynacache.common.extensions.modules import ROOT, module_names, source_path

pytestmark = pytest.mark.slow

BUILD = ("-m", "dynacache.common.extensions")
WHEEL = ("-c", "from hatchling.build import build_wheel; build_wheel('dist')")
IMPORT = ("-c", "from dynacache.server.compiled import small; print(small.__file__.rpartition('.')[2], end='')")
EDITABLE = ("-c", "from hatch_build import backend; backend.build_editable('dist')")
PROGRESS = "compiling dynacache.server.compiled.small\ncompiled dynacache.server.compiled.small (1 of 1)\n"
SOURCE = "dynacache/server/compiled/small.py"
OWN, DIRECT, INDIRECT, OTHER = (
    f"dynacache/server/compiled/{name}.pxd" for name in ("small", "direct", "indirect", "other")
)


def run(folder, arguments, mode="", **variables):
    environment = os.environ | {"DYNACACHE_COMPILED": mode, "CFLAGS": "-O0", **variables}
    return subprocess.run([sys.executable, *arguments], cwd=folder, env=environment, capture_output=True, text=True)


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    try:
        check_compiler()
    except NoCompiler as error:
        pytest.skip(str(error))
    folder = tmp_path_factory.mktemp("built")
    shutil.copytree(
        ROOT / "dynacache/common/extensions", folder / "dynacache/common/extensions", ignore=lambda *_: ["_build"]
    )
    packages = [
        f"{name}/__init__.py"
        for name in ("dynacache", "dynacache/common", "dynacache/server", "dynacache/server/compiled", "sim")
    ]
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE", "dynacache/common/imports.py", *packages):
        (folder / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    with (folder / "dynacache/common/extensions/modules.py").open("a") as registry:
        registry.write('MODULES = ("dynacache.server.compiled.small",)\nLINUX_MODULES = ()\n')
    (folder / SOURCE).write_text("ANSWER = 1\n")
    (folder / OWN).write_text("from dynacache.server.compiled.direct cimport ONE\n")
    (folder / DIRECT).write_text("from dynacache.server.compiled cimport indirect\ncdef enum:\n    ONE = 1\n")
    (folder / INDIRECT).write_text("ctypedef int number\n")
    assert run(folder, BUILD).stderr == PROGRESS
    return folder


@pytest.fixture
def checkout(built, tmp_path):
    return shutil.copytree(built, tmp_path / "checkout")


def test_the_variable_selects_the_build(built):
    assert [run(built, IMPORT, mode).stdout for mode in ("", "1", "0")] == ["so", "so", "py"]
    assert "got 'maybe', expected 0 or 1" in run(built, IMPORT, "maybe").stderr


def test_a_free_threaded_python_loads_no_binary_unless_the_gil_is_asked_for(built):
    free_threaded = "import sys; sys.abiflags = 't'; from dynacache.common.extensions.loading import ask_for_gil;"
    assert run(built, ("-c", free_threaded + IMPORT[1])).stdout == "py"
    assert run(built, ("-c", free_threaded + IMPORT[1]), "1").stdout == "so"
    assert run(built, ("-c", f"{free_threaded} ask_for_gil(); {IMPORT[1]}")).stdout == "so"


def test_a_node_reports_a_wrong_value_in_one_line():
    done = run(ROOT, ("-m", "dynacache", "serve", "--founders", "1"), "maybe")
    assert (done.returncode, done.stderr) == (1, "dynacache: DYNACACHE_COMPILED: got 'maybe', expected 0 or 1\n")


def test_an_unchanged_source_is_not_compiled_again(checkout):
    (checkout / SOURCE).touch()
    (checkout / OTHER).write_text("# not cimported\n")
    assert run(checkout, BUILD, "1", CC="/nonexistent").returncode == 0


def test_an_install_shows_its_progress_and_the_next_one_compiles_nothing(checkout):
    (checkout / SOURCE).write_text("ANSWER = 2\n")
    first, second = run(checkout, EDITABLE, "1"), run(checkout, EDITABLE, "1", CC="/nonexistent")
    assert (first.returncode, first.stderr) == (0, PROGRESS)
    assert (second.returncode, second.stderr) == (0, "")


@pytest.mark.parametrize("name", [SOURCE, OWN, DIRECT, INDIRECT, "dynacache/common/extensions/compiler.py"])
def test_an_outdated_binary_never_runs(checkout, name):
    with (checkout / name).open("a") as source:
        source.write("# changed\n")
    os.utime(checkout / name, (0, 0))
    assert run(checkout, IMPORT).stdout == "py"
    assert "older than their source" in run(checkout, IMPORT, "1").stderr


@pytest.mark.parametrize("kind", ["wheel", "editable"])
def test_pip_reads_the_metadata_without_compiling(checkout, kind):
    code = f"from hatch_build import backend; backend.prepare_metadata_for_build_{kind}('.')"
    done = run(checkout, ("-c", code), "1", CC="/nonexistent", PIP_BUILD_TRACKER=str(checkout))
    assert done.returncode == 0, done.stderr
    (metadata,) = checkout.glob("*.dist-info/METADATA")
    assert "Requires-Dist: msgpack" in metadata.read_text()


def test_every_cimport_has_a_form_that_the_build_follows():
    files = [*map(source_path, module_names()), *ROOT.glob("dynacache/**/*.pxd")]
    lines = [line for path in files for line in path.read_text().splitlines() if re.search(r"cimport|^include ", line)]
    followed = r"cimport cython$|from (cython\.cimports\.\S+ import|\w\S* cimport) "
    assert [line for line in lines if not re.match(followed, line)] == []


def test_a_binary_depends_on_the_cimports_of_its_python_source(checkout):
    (checkout / OWN).unlink()
    (checkout / SOURCE).write_text("from cython.cimports.dynacache.server.compiled.direct import ONE\n")
    paths = ("-c", "from dynacache.common.extensions.modules import binary_paths; print(binary_paths())")
    before = run(checkout, paths).stdout
    (checkout / INDIRECT).write_text("ctypedef long number\n")
    assert "" != run(checkout, paths).stdout != before


def test_a_compile_error_fails_unless_the_install_may_fall_back(checkout):
    (checkout / SOURCE).write_text("ANSWER = undefined\n")
    for failed in (run(checkout, BUILD), run(checkout, WHEEL, "1")):
        assert failed.returncode == 1
        assert "undeclared name" in failed.stderr
    assert run(checkout, WHEEL).returncode == 0


@pytest.mark.parametrize(("variables", "form"), [({}, "so"), ({"CC": "/nonexistent"}, "py"), ({"mode": "0"}, "py")])
def test_a_wheel_is_compiled_where_that_is_possible_and_wanted(checkout, tmp_path, variables, form):
    assert run(checkout, WHEEL, **variables).returncode == 0
    (path,) = checkout.glob("dist/*.whl")
    assert path.name.endswith("py3-none-any.whl") == (form == "py")
    with zipfile.ZipFile(path) as wheel:
        wheel.extractall(tmp_path / "installed")
    assert run(tmp_path / "installed", IMPORT).stdout == form
