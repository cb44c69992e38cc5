"""The release that a node reports. Reading it from the package's metadata would cost each node over 2 MiB of memory."""

from typing import Final

RELEASE: Final = "0.17.0"
"""The version in pyproject.toml. A test compares the two."""
