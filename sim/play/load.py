"""What the clients of a scenario do: the kinds of call, their keys, and the calls of a seed.

Gets, sets, deletes and touches use the keys ``k1``, ``k2`` and so on, each of which has a value before the run begins.
Counters are named in the same way with ``c``, sets with ``s``, cached results with ``f``, locks with ``l``, and lists
with ``q``. With ``add``, every client claims ``job1``, then ``job2`` and so on. The keys have the tags ``t1`` to
``t10`` in turn. A ``merge`` reads ``cart1`` or the like with its siblings, and sets it with that context,
which adds an article. With ``carts``, so does a ``set``, after a plain get.

Without a ``ttl``, a lock has 30 s. Counters and sets get at least a day, so that they can be checked at the end.
"""

import enum
from collections.abc import Iterator, Mapping
from itertools import count
from typing import Final, NamedTuple

import attrs

from ..scenario.draws import Draws

KEYS_AT_REST: Final = tuple(f"r{number}" for number in range(1, 201))
"""These are written before the load, and read after it. The load would rewrite a lost key before anyone missed it."""
_TAGS: Final = 10


class Kind(enum.StrEnum):
    """A kind of call, by its name in the mix."""

    GET = "get"
    SET = "set"
    DELETE = "delete"
    INCREMENT = "increment"
    ADD = "add"
    ADD_MEMBER = "add_member"
    INVALIDATE_TAG = "invalidate_tag"
    TOUCH = "touch"
    CACHED = "cached"
    LOCK = "lock"
    PUSH = "push"
    POP = "pop"
    MERGE = "merge"

    @property
    def plural(self) -> str:
        """What a report calls several."""
        return _PLURALS.get(self, f"{self}s")

    @property
    def failures(self) -> str:
        """The name of the count of its failed calls."""
        return f"failed_{self.plural.replace(' ', '_')}"


REMOVALS: Final = (Kind.DELETE, Kind.INVALIDATE_TAG)
QUEUEING: Final = (Kind.PUSH, Kind.POP)
_READING: Final = (Kind.GET, Kind.CACHED)
_STORING: Final = frozenset({Kind.SET, Kind.ADD, Kind.MERGE})
_LETTERS: Final = {
    Kind.GET: "k",
    Kind.SET: "k",
    Kind.DELETE: "k",
    Kind.TOUCH: "k",
    Kind.INCREMENT: "c",
    Kind.ADD_MEMBER: "s",
    Kind.CACHED: "f",
    Kind.LOCK: "l",
    Kind.PUSH: "q",
    Kind.POP: "q",
}
_PLURALS: Final = {
    Kind.ADD_MEMBER: "member additions",
    Kind.INVALIDATE_TAG: "invalidations",
    Kind.TOUCH: "touches",
    Kind.CACHED: "cached calls",
    Kind.PUSH: "pushes",
}


class Hold(NamedTuple):
    """The time in which a client worked under a lock."""

    begin_s: float
    end_s: float
    has_expired: bool
    """The lock was no longer ``held`` at the end."""


@attrs.define(eq=False)
class Call:
    """One call, with its retries. Times are seconds since the load began."""

    client: str
    """Empty for the write of a key's initial value, and the push of an initial job."""
    key: str
    """For an invalidation, the tag."""
    kind: Kind
    begin_s: float
    end_s: float = 0.0
    value: int | None = None
    """The number of the value, member or job that was written or read, counted for each key. None is a miss."""
    error: str = ""
    is_refused: bool = False
    """Its error said that nothing was changed."""
    is_declined: bool = False
    """It is an ``add`` or ``touch`` that returned false, or it found its lock taken or its queue empty."""
    has_loaded: bool = False
    """It ran the cached function, which stands for a query of the database."""
    hold: Hold | None = None
    merged: tuple[int, ...] = ()
    """The values that it has read of its cart."""
    adds_article: bool = False

    @property
    def is_write(self) -> bool:
        """Whether it tries to change something."""
        return self.kind not in _READING

    @property
    def stores_value(self) -> bool:
        """Whether it writes a plain value."""
        return self.kind in _STORING

    @property
    def is_acknowledged(self) -> bool:
        """Whether it is a write that succeeded."""
        return self.is_write and not self.error and not self.is_declined

    @property
    def resolves_conflict(self) -> bool:
        """Whether it is a merge that has replaced several values."""
        return len(self.merged) > 1 and self.is_acknowledged

    @property
    def is_uncertain(self) -> bool:
        """Whether it is a write with an unknown outcome."""
        return self.is_write and bool(self.error) and not self.is_refused


@attrs.frozen
class Load:
    """What each client does."""

    rate: float
    """Calls per second. A call does not wait for earlier ones."""
    mix: Mapping[Kind, float]
    """The share of each kind that occurs, in the order of `Kind`."""
    keys: int
    shared: bool
    value_size: int
    ttl_s: float | None = None
    query_time_s: float = 0.0
    """How long the cached function runs."""
    hold_time_s: float = 0.0
    """How long a client works under a lock."""
    carts: bool = False
    """A set gets a cart, adds an article and overwrites the cart."""

    @property
    def cart_kinds(self) -> list[Kind]:
        """The kinds of call that add an article to a cart."""
        return [kind for kind in self.mix if kind is Kind.MERGE or (kind is Kind.SET and self.carts)]

    @property
    def longest_work_s(self) -> float:
        """How long a call can take apart from its requests."""
        times_s = {Kind.CACHED: self.query_time_s, Kind.LOCK: self.hold_time_s}
        return max(times_s.get(kind, 0.0) for kind in self.mix)

    @property
    def storing_share(self) -> float:
        """The share of the calls that write a plain value."""
        return sum(share for kind, share in self.mix.items() if kind in _STORING)

    def keys_of(self, client: str) -> list[str]:
        """Return the keys that a client gets, sets, deletes and touches."""
        return [self._named(client, "k", number) for number in range(1, self.keys + 1)]

    def tag_of(self, key: str) -> str:
        """Return the tag of one of those keys or of a cached result. It is empty if the load invalidates none."""
        client, colon, name = key.rpartition(":")
        if Kind.INVALIDATE_TAG not in self.mix or name.startswith("cart"):
            return ""
        return f"{client}{colon}t{(int(name[1:]) - 1) % _TAGS + 1}"

    def calls(self, client: str, seed: int, duration_s: float) -> Iterator[Call]:
        """Yield a client's calls, which depend on neither the levels nor the faults.

        Each client tries to ``add`` the keys job1, job2 and so on in turn, as workers do that claim jobs.
        """
        stream = Draws(seed).stream("load", client)
        jobs = count(1)
        shares = list(self.mix.items())
        cart_kinds = self.cart_kinds
        for index in range(int(self.rate * duration_s)):
            at_s = (index + stream.uniform()) / self.rate
            number = stream.integer(1, self.keys)
            kind = stream.weighted(shares)
            adds_article = kind in cart_kinds
            if adds_article:
                key = self._named(client, "cart", number)
            elif kind is Kind.ADD:
                key = self._named(client, "job", next(jobs))
            elif kind is Kind.INVALIDATE_TAG:
                key = self.tag_of(self._named(client, "k", number))
            else:
                key = self._named(client, _LETTERS[kind], number)
            yield Call(client, key, kind, at_s, adds_article=adds_article)

    def _named(self, client: str, letters: str, number: int) -> str:
        return f"{letters}{number}" if self.shared else f"{client}:{letters}{number}"
