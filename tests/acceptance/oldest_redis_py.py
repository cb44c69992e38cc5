"""The oldest redis-py that Celery allows. It handles a sentinel's errors unlike the newest."""

import sys

VERSION = "4.5.2"


def install_command(folder):
    """Return the command that installs it in a folder. First on the import path, that hides the newest."""
    options = ["--quiet", "--root-user-action=ignore", "--no-deps", f"--target={folder}"]
    return [
        "env",
        "PIP_CONSTRAINT=",
        sys.executable,
        "-m",
        "pip",
        "install",
        *options,
        f"redis=={VERSION}",
        "async-timeout",
    ]
