"""`just test-changed` finds the changed files, and the tests for them."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.changed import ROOT, changed_files, covering


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("dynacache/core/repair/hints/offer.py", ["tests/core/repair"]),
        ("dynacache/server/compiled/read.pxd", ["tests/server/compiled"]),
        ("dynacache/errors.py", ["tests/test_errors.py"]),
        ("sim/world/world.py", ["tests/sim"]),
        ("tests/common/wire/test_rows.py", ["tests/common/wire/test_rows.py"]),
        ("tests/common/wire/test_deleted.py", []),
        ("tests/core/repair/transfer/world.py", ["tests/core/repair"]),
        ("tests/acceptance/releases.py", []),
    ],
)
def test_a_path_selects_its_tests(path, expected):
    assert covering(Path(path)) == list(map(Path, expected))


def test_every_package_and_the_manual_have_tests():
    packages = [*ROOT.glob("dynacache/*/__init__.py"), *ROOT.glob("dynacache/*/*/__init__.py")]
    assert [path for path in packages if not covering(path.relative_to(ROOT))] == []
    assert Path("tests/test_docs.py") in covering(Path("README.md"))


@pytest.mark.slow
def test_committed_edited_and_new_files_have_changed(tmp_path, missing):
    if not shutil.which("git"):
        missing("history", "needs Git")

    def git(*words):
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *settings, *words], cwd=tmp_path, check=True, capture_output=True)

    def commit(name):
        (tmp_path / name).write_text(name)
        git("add", name)
        git("commit", "-m", name)

    git("init", "-b", "main")
    commit("same")
    commit("edited")
    commit("only on main")
    git("checkout", "-b", "topic", "main~")
    commit("committed")
    (tmp_path / "edited").write_text("other")
    (tmp_path / "new file").touch()
    assert changed_files("main", tmp_path) == [Path("committed"), Path("edited"), Path("new file")]
    with pytest.raises(SystemExit, match="cannot compare with 'trunk'"):
        changed_files("trunk", tmp_path)
