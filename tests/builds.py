"""Both forms of a compiled module, for tests that compare them."""

import importlib
import importlib.util
import sys
from types import ModuleType

import pytest

from dynacache.common.extensions.loading import is_compiled
from dynacache.common.extensions.modules import source_path


def compiled(name: str) -> ModuleType:
    """Return a module's binary, or skip the test. CI sets DYNACACHE_COMPILED=1, so it fails instead."""
    if not is_compiled(name):
        pytest.skip("needs the compiled build (`just build`, with a C compiler)", allow_module_level=True)
    return importlib.import_module(name)


def interpreted(*names: str) -> list[ModuleType]:
    """Run modules afresh from their source. Each one imports the interpreted form of those before it."""
    for name in names:
        importlib.import_module(name)  # so that no other module is first imported with the forms below
    modules = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("dynacache.common.extensions.loading._binaries", dict)
        for name in names:
            spec = importlib.util.spec_from_file_location(name, source_path(name).with_suffix(".py"))
            module = importlib.util.module_from_spec(spec)
            package, _, attribute = name.rpartition(".")
            patch.setitem(sys.modules, name, module)
            patch.setattr(sys.modules[package], attribute, module)
            spec.loader.exec_module(module)
            modules.append(module)
    return modules


def in_pure_build(test):
    """Decorate a test that replaces or counts calls inside the store, which the compiled build makes in C.

    That build does not collect it. `test_pure_build.py` selects it by keyword, and runs it in another process.
    """
    test.in_pure_build = True
    test.__test__ = not is_compiled()
    return test
