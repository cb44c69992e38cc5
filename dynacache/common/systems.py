"""Which operating systems dynacache runs on."""

import sys


def system_refusal() -> str | None:
    """Return why dynacache cannot run on this system, or None if it can."""
    if sys.platform == "win32":
        return "Windows is not supported; run dynacache under WSL (Windows Subsystem for Linux)"
    return None
