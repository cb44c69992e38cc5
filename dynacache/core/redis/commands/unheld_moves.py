"""Moves list elements and set members from a connection, while a member of the cluster lacks ``HELD_MOVES``.

An upgrade is a series of restarts, so the copy comes first here too, and the owners vote on the removal. Without a hold
a move can lose that vote. It then withdraws its copy, which another client may have taken already.
"""

from typing import Final

from dynacache.core.redis import native
from dynacache.core.redis.client import Client
from dynacache.core.redis.plans import Script
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.stepwise import retries

_ONE_FROM: Final = {"left": 1, "right": -1}
"""The count with which ``list.remove`` removes the occurrence that is nearest to an end."""
_CHOICE_LIMIT: Final = 64


def move_element(
    client: Client, source: bytes, target: bytes, source_side: str, target_side: str
) -> Script[bytes | None]:
    """After each loss it chooses among more of the nearest elements, or many workers would keep losing."""
    is_right = source_side == "right"
    pauses = retries(client)
    count = 1
    while True:
        client.shared.pins.add(source)  # another replica may still have what a rival has taken
        nearest = yield native.call(source, "list.range", *((-count, None) if is_right else (0, count)))
        if not nearest:
            return None
        element: bytes = client.random.choice(nearest)
        yield native.call(target, f"list.push_{target_side}", [element])
        if (yield native.call(source, "list.take", element, is_right)):
            return element
        yield native.call(target, "list.remove", element, _ONE_FROM[target_side])
        count = min(4 * count, _CHOICE_LIMIT)
        try:
            pause = next(pauses)
        except CommandError as error:
            error.is_undone = True
            raise
        yield pause


def move_member(source: bytes, target: bytes, member: bytes) -> Script[bool]:
    """Concurrent moves share the copy, so a loser withdraws it only if no other has added it too."""
    addition = native.call(target, "set.add", [member])
    is_new, version = yield native.atomic([addition, native.call(target, "set.version", member)])
    if (yield native.call(source, "set.take", member)):
        return True
    if is_new:
        yield native.call(target, "set.take", member, version)
    return False
