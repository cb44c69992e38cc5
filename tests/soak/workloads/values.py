"""Values of mixed sizes with TTLs and tags, read alone, together and in transactions.

A read must return what some write left: its value, or a miss after a delete, an invalidation or the end of its TTL.
That write must not have been replaced by one that the read has to reflect. Where keys are evicted, any miss is allowed.
"""

import hashlib
import itertools
import math

import attrs

from dynacache.cli.harness.zipf import KeySampler
from tests.soak.clients import CACHE
from tests.soak.history import SKEW_S, Degraded, Finding, by_key, why_stale

READS = ("get", "get_many", "get_in_transaction")
_KEYS_PER_GROUP = 3
_GROUPS_PER_TAG = 4
_TTLS = (None, None, None, 2, 8, 600)
_FINAL_GROUPS = 500


@attrs.frozen
class Written:
    serial: int
    size: int
    ttl: int | None


def value_of(key, serial, size):
    head = f"{key} {serial} {size}\n".encode()
    return head + hashlib.shake_128(head).digest(size)


def serial_of(key, value):
    """Return the serial number of an intact value of this key, None for a miss, and otherwise a description."""
    if value is None:
        return None
    try:
        _, serial, size = value.partition(b"\n")[0].split()
        is_intact = int(size) < len(value) and value == value_of(key, int(serial), int(size))
    except (AttributeError, TypeError, ValueError):
        is_intact = False
    return int(serial) if is_intact else f"damaged: {value!r:.80}"


class Values:
    """Keys come in groups that share a hash tag. The keys of odd groups are always written with a tag."""

    def __init__(self, name, namespace, groups, sizes, zipf_exponent, write_share, ttls=_TTLS, prefix_share=0):
        """`prefix_share` of the writes to an odd group invalidate its keys by their prefix."""
        self.name = name
        self.namespace = namespace
        self._groups = groups
        self._sizes = sizes
        self._ttls = ttls
        self._popularity = KeySampler(groups, zipf_exponent)
        self._write_share = write_share
        self._prefix_share = prefix_share
        self._serials = itertools.count(1)

    def _prefix(self, group):
        return f"{{{self.name}:{group}}}:"

    def _keys(self, group):
        return [f"{self._prefix(group)}{part}" for part in range(_KEYS_PER_GROUP)]

    def _tagged_with(self, tag):
        first = 2 * tag * _GROUPS_PER_TAG + 1
        return [key for group in range(first, first + 2 * _GROUPS_PER_TAG, 2) for key in self._keys(group)]

    def first_writes(self, user):
        for group in range(self._groups):
            for key in self._keys(group):
                yield self._set(user, group, key, ttls=(None, 3600))

    def step(self, user):
        random = user.random
        (group,) = self._popularity.draw(random, 1)
        keys = self._keys(group)
        key = random.choice(keys)
        can_set = group % 2 == 0 or user.can("invalidate")  # The Redis protocol has no tags.
        if random.random() >= self._write_share:
            operation = random.choice([each for each in READS if user.can(each)])
            read = self._read(user, operation, [key] if operation == "get" else keys, user.read_level())
            is_miss = read.acknowledged and read.result[read.keys.index(key)] is None
            if is_miss and can_set and self.namespace == CACHE:
                self._set(user, group, key)
            return
        if group % 2 and user.can("invalidate_prefix") and random.random() < self._prefix_share:
            user.call("invalidate_prefix", keys, self._prefix(group))
            return
        draw = random.random()
        if draw < 0.02 and user.can("invalidate"):
            tag = _tag_of(group)
            user.call("invalidate", self._tagged_with(tag), f"{self.name}:tag:{tag}")
        elif draw < 0.15 or not can_set:
            user.call("delete", [key], key)
        else:
            self._set(user, group, key)
            self._read(user, "get", [key], user.read_level())

    def _set(self, user, group, key, ttls=None):
        written = Written(next(self._serials), user.random.choice(self._sizes), user.random.choice(ttls or self._ttls))
        tags = [f"{self.name}:tag:{_tag_of(group)}"] if group % 2 else []
        value = value_of(key, written.serial, written.size)
        return user.call("set", [key], key, value, written.ttl, tags, note=written)

    def _read(self, user, operation, keys, level):
        def decode(values):
            if isinstance(values, Degraded):
                return Degraded(decode(values.result))
            return [serial_of(key, value) for key, value in zip(keys, values, strict=True)]

        return user.call(operation, keys, keys, level, level=level, decode=decode)

    def final_reads(self, user):
        for group in range(min(self._groups, _FINAL_GROUPS)):
            yield lambda group=group: self._read(user, "get_many", self._keys(group), "all")

    def check(self, calls, timeline):
        for key, own in by_key(calls).items():
            yield from check_value(key, own, timeline, evicts=self.namespace == CACHE)


def _tag_of(group):
    return group // (2 * _GROUPS_PER_TAG)


def check_value(key, calls, timeline, evicts):
    writes = [call for call in calls if call.operation not in READS]
    sets = {call.argument.serial: call for call in writes if call.operation == "set"}
    for read in calls:
        if read.operation not in READS or not read.acknowledged:
            continue
        serial = read.result[read.keys.index(key)]
        if serial is None and evicts:
            continue
        if serial is None:
            wrong = "an acknowledged value is missing"
            settled = max((timeline.settled(each) for each in writes if _may_remove(each, read)), default=-math.inf)
        elif impossible := _why_impossible(sets.get(serial), read, timeline):
            yield Finding(impossible, key, read)
            continue
        else:
            wrong = "an overwritten, deleted or invalidated value was read"
            settled = timeline.settled(sets[serial])
        missed = [each for each in writes if each.ended < read.began and _replaces(each, settled, serial)]
        replaced = min((each.ended for each in missed), default=math.inf)
        if replaced < timeline.horizon(read):
            yield Finding(wrong, key, read, detail=f"it was outdated at {replaced:.3f}")
        elif missed:
            yield Finding(why_stale(timeline, read), key, read, allowed=True)


def _replaces(write, settled, serial):
    return write.acknowledged and write.began > settled and (serial is not None or write.operation == "set")


def _may_remove(write, read):
    if write.refused:
        return False
    if write.operation != "set":
        return write.began < read.ended
    return write.argument.ttl is not None and write.began + write.argument.ttl - SKEW_S < read.ended


def _why_impossible(write, read, timeline):
    if write is None or write.began > read.ended:
        return "a value was read that no client wrote to this key"
    if write.refused:
        return "the value of a refused write was read"
    if write.argument.ttl is not None and timeline.settled(write) + write.argument.ttl + SKEW_S < read.began:
        return "an expired value was read"
    return None
