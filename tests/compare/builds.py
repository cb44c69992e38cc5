"""The code that the two sides run."""

import functools
import shutil
import subprocess
import sys

from dynacache.common.extensions.modules import BINARIES
from tests.acceptance import oldest_redis_py
from tests.acceptance.releases import ROOT, unpack

CHECKOUT = "checkout"


class Builds:
    """Prepares each folder once, when it is first needed."""

    def __init__(self, scratch):
        self._scratch = scratch

    def source_of(self, release):
        """Return a folder with a release's compiled package."""
        folder = ROOT if release == CHECKOUT else self._scratch / release
        if not folder.exists():
            unpack(release, folder)
            if BINARIES.exists():  # those of unchanged modules need not be compiled again
                shutil.copytree(BINARIES, folder / BINARIES.relative_to(ROOT))
            command = [sys.executable, "-m", "dynacache.common.extensions"]
            subprocess.run(command, cwd=folder, check=True, capture_output=True)
        return folder

    @functools.cached_property
    def oldest_redis_py(self):
        folder = self._scratch / "redis-py"
        subprocess.run(oldest_redis_py.install_command(folder), check=True)
        return folder
