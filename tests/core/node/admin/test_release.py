"""The release that nodes report."""

import tomllib
from pathlib import Path

from dynacache.core.node.admin.release import RELEASE


def test_the_release_is_the_version_of_the_project():
    project = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())["project"]
    assert project["version"] == RELEASE
