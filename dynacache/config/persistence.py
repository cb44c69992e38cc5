"""The ``persistence`` section."""

from typing import Final

import attrs

from dynacache.errors import InvalidOption

FSYNC_POLICIES: Final = ("always", "everysec", "no")


@attrs.frozen
class PersistenceConfig:
    """The log on disk. Without a data directory, nothing is stored."""

    data_dir: str = ""
    """Directory for this node's data. It is created if it does not exist."""

    fsync: str = "everysec"
    """When the log is synced: `always` (before each acknowledgement), `everysec`, or `no` (every 30 seconds)."""

    compact_above_bytes: int = 32 * 1024 * 1024
    """The log is compacted when it is larger than this and twice as large as the live data."""

    buffer_bytes: int = 16 * 1024 * 1024
    """Clients wait while this much has yet to be written to the log. At most a 32nd of the memory limit."""

    def __attrs_post_init__(self) -> None:
        """Check the policy and the sizes."""
        if self.fsync not in FSYNC_POLICIES:
            raise InvalidOption(f"persistence.fsync: got {self.fsync!r:.80}, expected always, everysec or no")
        if "\0" in self.data_dir:
            raise InvalidOption(f"persistence.data_dir: got {self.data_dir!r:.80}, expected a path")
        for name in ("compact_above_bytes", "buffer_bytes"):
            if getattr(self, name) <= 0:
                raise InvalidOption(f"persistence.{name}: got {getattr(self, name)}, expected a number above 0")
