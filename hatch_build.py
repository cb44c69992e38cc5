"""Adds the compiled modules to a wheel, or builds them in the checkout for an editable install."""

import importlib
import os
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).parent))

from dynacache.common.extensions.building import build
from dynacache.common.extensions.loading import BuildError, Mode, requested_mode
from dynacache.common.extensions.modules import BINARIES, ROOT

# Hatchling hides its metadata hooks when it sees this variable of pip's, because a build hook could add dependencies.
# Ours adds none, and without those hooks pip compiles a whole wheel just to read the metadata.
os.environ.pop("PIP_BUILD_TRACKER", None)
backend = importlib.import_module("hatchling.build")


class CompileHook(BuildHookInterface):
    """Falls back to pure Python, unless the environment requires the compiled build."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        # A wheel never takes the checkout's binaries, which may come from another machine.
        self._scratch = tempfile.TemporaryDirectory()
        if version == "editable":
            self._try_build(BINARIES)
        elif self._try_build(Path(self._scratch.name)):
            build_data["force_include"][self._scratch.name] = str(BINARIES.relative_to(ROOT))
            build_data["pure_python"] = False
            build_data["infer_tag"] = True

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._scratch.cleanup()

    def _try_build(self, folder: Path) -> bool:
        mode = requested_mode()
        if mode is Mode.OFF:
            return False
        try:
            build(folder)
        except (BuildError, OSError) as error:
            if mode is not Mode.OPTIONAL:
                raise
            self.app.display_warning(f"dynacache will run as pure Python: {error}")
            return False
        return True
