"""Writes to one persistent node and restarts it."""

from dynacache.core.events import Note
from tests.core.persistence.lone import Lone, disk_of


def dropped(events):
    return [each for each in events if isinstance(each, Note) and each.event == "disk.dropped"]


def restarted(disk, **options):
    lone = Lone(disk, now_s=1_000, **options)
    lone.flush()
    return lone


def written(count, size_bytes):
    lone = Lone(disk_of({}))
    for number in range(count):
        lone.set(b"key:%d" % number, b"<%d>" % number + bytes(size_bytes))
        lone.flush()
    return lone
