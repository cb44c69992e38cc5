"""The flags of a node's own reads. They share an integer with those of the wire, and clients cannot set them."""

from typing import Final

FLAG_MARK: Final = 1 << 8
"""Include a mark in the reply."""

FLAG_UPDATE: Final = 1 << 9
"""A write follows the read, and must not build on a local record that the read could not confirm."""

FLAG_EXTEND: Final = 1 << 10
"""The TTL of what is found may be extended, so a quorum must mark it first (``versioning.records.ttl_extension``)."""

FLAG_IN_USE: Final = 1 << 11
"""A background read of a key that clients use."""

FLAG_CREATE: Final = 1 << 12
"""A counter or collection is created if nothing is found (``ReadOperation.unsettled_until``)."""

FLAG_NO_TIME: Final = 1 << 13
"""The read has a lease, so its reply leaves out the node's time."""

FLAG_LATE_ANSWERS: Final = 1 << 14
"""The answers that arrive after the timeout are still wanted (``ReadOperation.on_late_record``)."""

FLAG_WARMING_COUNTS: Final = 1 << 15
"""The read is for an update below the strict levels, whose majority may include warming owners."""

FLAG_PART: Final = 1 << 24
"""The reply has only the length of the value, or a range of it."""
