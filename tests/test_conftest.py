"""pytest says when it tests pure Python without being asked to."""

import pytest

from dynacache.common.extensions import loading
from tests.pages import ROOT

CONFTEST = """
from pathlib import Path
from dynacache.common.extensions import loading

loading.binary_paths = lambda **_: {"edited": Path("not-built.so")}
loading._installed_binaries.cache_clear()
pytest_plugins = ["tests.conftest"]
"""


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "is_warned"), [("", True), ("0", False)])
def test_outdated_binaries_are_named_in_a_quiet_run(pytester, monkeypatch, mode, is_warned):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv(loading.VARIABLE, mode)
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile("def test_nothing(): pass")
    result = pytester.runpytest_subprocess("-q")
    result.assert_outcomes(passed=1)
    assert ("missing or outdated" in result.stdout.str()) == is_warned
