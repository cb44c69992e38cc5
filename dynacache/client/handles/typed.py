"""The methods that return handles, shared by clients, namespaces, sessions and pipelines."""

from typing import cast

from dynacache.client.bindings import ModeT, Styled
from dynacache.client.handles.base import Executor
from dynacache.client.handles.bitmaps import Bitmap
from dynacache.client.handles.counters import Counter
from dynacache.client.handles.hashes import Hash
from dynacache.client.handles.hyperloglogs import HyperLogLog
from dynacache.client.handles.lists import List
from dynacache.client.handles.sets import SetOf
from dynacache.client.handles.sorted_sets import SortedSet
from dynacache.common.encoding.values import Key


class Typed(Styled[ModeT]):
    """Methods that return a handle for each data type."""

    __slots__ = ()

    def set_of(self, key: Key) -> SetOf[ModeT]:
        """Return a handle for the set at a key. (The name ``set`` is taken by the method that stores a value.)"""
        return SetOf(cast(Executor, self), key)

    def hash(self, key: Key) -> Hash[ModeT]:
        """Return a handle for the hash at a key: fields with values."""
        return Hash(cast(Executor, self), key)

    def sorted_set(self, key: Key) -> SortedSet[ModeT]:
        """Return a handle for the sorted set at a key: members ordered by score."""
        return SortedSet(cast(Executor, self), key)

    def list(self, key: Key) -> List[ModeT]:
        """Return a handle for the list at a key, which can serve as a queue or a stack."""
        return List(cast(Executor, self), key)

    def bitmap(self, key: Key) -> Bitmap[ModeT]:
        """Return a handle for the bitmap at a key."""
        return Bitmap(cast(Executor, self), key)

    def hyperloglog(self, key: Key) -> HyperLogLog[ModeT]:
        """Return a handle for the HyperLogLog at a key, which estimates a count of distinct items."""
        return HyperLogLog(cast(Executor, self), key)

    def counter(self, key: Key) -> Counter[ModeT]:
        """Return a handle for the counter at a key."""
        return Counter(cast(Executor, self), key)
