"""Real mappings from a system that refuses some of them."""

import errno
import itertools
import math
import mmap
import types
import weakref

from dynacache.core.storage import segments


class System:
    """Refuses the calls whose numbers are in ``refused``, and mappings beyond ``limit_bytes`` of address space."""

    def __init__(self, monkeypatch, can_resize=segments.CAN_RESIZE):
        self.refused = ()
        self.limit_bytes = math.inf
        self.mappings = weakref.WeakSet()
        self.calls = itertools.count()
        system = self

        class Mapping(mmap.mmap):
            def __new__(cls, descriptor, size, *options):
                system.grant(size)
                mapping = super().__new__(cls, descriptor, size, *options)
                system.mappings.add(mapping)
                return mapping

            def resize(self, size):
                assert can_resize
                system.grant(size - len(self))
                super().resize(size)

            def madvise(self, *arguments):
                system.grant(0)
                super().madvise(*arguments)

        monkeypatch.setattr(segments, "mmap", types.SimpleNamespace(**vars(mmap) | {"mmap": Mapping}))
        monkeypatch.setattr(segments, "CAN_RESIZE", can_resize)

    @property
    def mapped_bytes(self):
        return sum(len(mapping) for mapping in self.mappings if not mapping.closed)

    def grant(self, growth):
        if next(self.calls) in self.refused or (growth > 0 and self.mapped_bytes + growth > self.limit_bytes):
            raise OSError(errno.ENOMEM, "Cannot allocate memory")


RESIZING = sorted({False, segments.CAN_RESIZE})
"""Linux can also run as the systems without ``mremap`` do."""
