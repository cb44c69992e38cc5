"""The rules that choose the tests of `just smoke`."""

import pytest

from tests.changed import covering
from tests.smoke import LEFT_OUT, ROOT, WITH_WHOLE_CLUSTERS, imports_of, may_have_smoke_tests

PACKAGES = {
    str(path.parent.relative_to(ROOT / "dynacache"))
    for depth in ("*", "*/*")
    for path in ROOT.glob(f"dynacache/{depth}/__init__.py")
}
WITHOUT_SMOKE_TESTS = {"common/extensions", "server/in_process"}
"""Installing runs the first. The tests of the clients run the second."""


@pytest.mark.parametrize("package", sorted(PACKAGES - WITHOUT_SMOKE_TESTS))
def test_every_package_has_a_file_of_smoke_tests(package):
    folders = [ROOT / path for path in covering((ROOT / "dynacache" / package).relative_to(ROOT))]
    assert any(may_have_smoke_tests(file) for folder in folders for file in folder.rglob("test_*.py"))


def test_the_listed_paths_exist():
    assert [name for name in (*LEFT_OUT, *WITH_WHOLE_CLUSTERS) if not (ROOT / name).exists()] == []


@pytest.mark.parametrize(
    ("source", "package"),
    [
        ("import django.conf as conf\n", "django"),
        ("def test():\n    from redis import Redis\n", "redis"),
        ("pytest.importor" + 'skip("matplotlib")\n', "matplotlib"),
        ("from tests.server.gateway import (\n    exchanges,\n)\n", "h11"),
        ("from dynacache.contrib.postgres import PostgresStore\n", "psycopg"),
    ],
)
def test_an_optional_package_is_found_however_it_is_imported(tmp_path, source, package):
    (tmp_path / "test_any.py").write_text(source)
    assert package in {name.partition(".")[0] for name in imports_of(tmp_path / "test_any.py")}
