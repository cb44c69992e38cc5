"""CI runs only a sample of the planted bugs for each change, so this checks that all of them can still be planted."""

import inspect

from tests.builds import in_pure_build
from tests.sim.planted.catalogue import BUGS


@in_pure_build
def test_every_patch_has_its_target():
    for bug in BUGS.values():
        for patch in bug.patches:
            assert patch.name in dir(patch.owner), bug.name
            patch.wrap(inspect.getattr_static(patch.owner, patch.name))
