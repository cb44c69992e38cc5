"""A record and an ordering, for tests of sorted keys."""

from dynacache.core.storage.sorted_keys import SortedKeys

RECORD = bytes(21)


def ordered(orders: SortedKeys, prefix: bytes = b"", after: bytes = b"", partition: int = 0) -> list[bytes]:
    for _ in range(1_000):
        if (found := orders.behind(partition, prefix, after, 0)) is not None:
            return list(found[0])
    raise AssertionError("the order is never ready")
