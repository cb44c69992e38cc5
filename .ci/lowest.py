"""Prints the lowest versions that pyproject.toml allows. With --check, fails unless they are the ones in use."""

import sys
import tomllib
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

TOOL_EXTRAS = {"bench", "dev", "docs", "fuzz", "sim", "smoke", "test"}
"""No application runs with these."""
FOLLOWERS = {"fastapi", "flask-sqlalchemy", "opentelemetry-sdk"}
"""The tests need these, and their pinned versions refuse the lowest of another package."""


def requirements():
    project = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    yield from map(Requirement, project["dependencies"])
    for extra, lines in project["optional-dependencies"].items():
        yield from (each for each in map(Requirement, lines) if extra not in TOOL_EXTRAS or each.name in FOLLOWERS)


def lowest_versions():
    """Yield each requirement that applies to this machine, with its lowest version."""
    applying = [each for each in requirements() if each.marker is None or each.marker.evaluate()]
    for requirement in applying:
        clauses = [clause for each in applying if each.name == requirement.name for clause in each.specifier]
        bounds = [Version(clause.version) for clause in clauses if clause.operator == ">="]
        if not bounds:
            sys.exit(f"pyproject.toml: {requirement.name} has no lowest version")
        yield requirement, max(bounds)


def main():
    for requirement, version in lowest_versions():
        if "--check" in sys.argv and (found := Version(metadata.version(requirement.name))) != version:
            sys.exit(f"{requirement.name}: got {found}, expected {version}")
        extras = f"[{','.join(sorted(requirement.extras))}]" if requirement.extras else ""
        sys.stdout.write(f"{requirement.name}{extras}=={version}\n")


if __name__ == "__main__":
    main()
