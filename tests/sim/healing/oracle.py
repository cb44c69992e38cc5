"""What must be left of a key after healing. This knows nothing of how replicas merge.

It plays a history on three ordinary caches: one for each side, and a *whole* one that gets all calls in order.

- What the whole cache and one of the sides hold must be there.
- What the whole cache lacks must be gone.
- The TTL must be that of the whole cache.

The `_may` functions are the exceptions. Each is a row of "After a network partition" in the manual.
"""

import math
from dataclasses import dataclass, field

from tests.sim.healing.histories import BOTH, FIRST_TTL_S, HEAL_S, LOOK_S, MAJORITY, MINORITY, NEVER

TOLERANCE_S = 5
"""A call may take this long."""


@dataclass
class Cache:
    """One key of a cache that has no replicas."""

    start: str
    tokens: set[int] = field(default_factory=set)
    end_s: float = NEVER
    sliding_s: float = 0
    removed: set[int] = field(default_factory=set)
    changed_s: float = 0
    has_expired: bool = False
    has_seen_expiry: bool = False
    is_created_anew: bool = False

    def advance(self, now_s):
        if self.tokens and self.end_s <= now_s:
            self.tokens = set()
            self.has_expired = True

    def apply(self, step):
        self.advance(step.at_s)
        self.has_seen_expiry = self.has_expired
        if step.ttl_s:
            self.changed_s = step.at_s
        if step.verb in ("delete", "set", "remove"):
            gone = self.tokens & {step.token} if step.verb == "remove" else self.tokens
            self.removed |= gone
            self.tokens = self.tokens - gone
        if step.verb in ("add", "set"):
            self._add(step)
        elif step.verb == "touch":
            self.end_s = step.at_s + step.ttl_s
        elif step.verb == "read" and self.end_s - step.at_s < self.sliding_s * 7 / 8:
            self.end_s = step.at_s + self.sliding_s

    def _add(self, step):
        ttl_s = step.ttl_s
        if not self.tokens:
            self.is_created_anew = step.side != BOTH
            ttl_s = ttl_s or (FIRST_TTL_S if self.start in ("default", "sliding") else NEVER)
        if ttl_s:
            self.end_s = step.at_s + ttl_s
            self.sliding_s = ttl_s if self.start == "sliding" else 0
        self.tokens.add(step.token)


def replay(history, *sides):
    cache = Cache(history.start)
    for step in history.steps:
        if step.side in (BOTH, *sides) or step.at_s > HEAL_S:
            cache.apply(step)
    cache.advance(LOOK_S)
    return cache


def fault_of(history, tokens, end_s, *, has_fallback_nodes=True, evicts=False):
    """Return what is wrong with a key's final tokens and expiry, or None. `history` has the calls that took effect."""
    whole = replay(history, MAJORITY, MINORITY)
    sides = majority, minority = replay(history, MAJORITY), replay(history, MINORITY)
    may_follow_either_side = _may_follow_either_side(history, (whole, *sides))
    may_outlive = may_follow_either_side or _may_undo_expiry(whole, sides)
    for token in tokens - whole.tokens:
        if any(token in side.removed for side in sides):
            return f"removed token {token} is back"
        if not (token in whole.removed or evicts or may_outlive or _may_miss_shorter_ttl(history, token, sides)):
            return f"expired token {token} is back"
    if evicts:
        return None
    lost = (whole.tokens & (majority.tokens | minority.tokens)) - tokens
    is_expiry_final = majority.has_seen_expiry and not has_fallback_nodes
    is_expiry_final |= _has_expired_after_removal(history, sides)
    if lost and not (_may_erase_increments(history) or _may_end_sliding(history) or is_expiry_final):
        return f"tokens {sorted(lost)} are lost"
    has_one_ttl = whole.tokens and not (may_follow_either_side or _may_end_sliding(history))
    sources = (whole,) if has_one_ttl else (whole, *sides)
    if tokens and not any(math.isclose(end_s, each.end_s, abs_tol=TOLERANCE_S) for each in sources):
        return f"it expires at {end_s:.0f}, not at {whole.end_s:.0f}"
    return None


def _verbs(history):
    return {step.verb for step in history.steps if step.side != BOTH}


def _may_undo_expiry(whole, sides):
    """The later change wins, even if an earlier one had ended the key by then."""
    return any(side.tokens and side.changed_s == whole.changed_s for side in sides)


def _may_miss_shorter_ttl(history, token, sides):
    """An addition keeps its own side's TTL, if the other side's has ended before healing."""
    is_later = any(step.token == token and step.side != BOTH and step.verb == "add" for step in history.steps)
    return is_later and any(token in side.tokens for side in sides)


def _has_expired_after_removal(history, sides):
    """A collection stays expired, so that a removed member cannot return. A new bit replaces its chunk."""
    is_sliding_bitmap = history.kind == "bitmap" and history.start == "sliding"
    replacing = {step.side for step in history.steps if step.verb == "add" and is_sliding_bitmap}
    return any(
        cache.has_expired and (cache.removed or side in replacing)
        for side, cache in zip((MAJORITY, MINORITY), sides, strict=True)
    )


def _may_follow_either_side(history, caches):
    """A key that was replaced or created during the partition has the TTL of either side."""
    return any(cache.is_created_anew for cache in caches) or "delete" in _verbs(history)


def _may_erase_increments(history):
    """A set or delete takes the concurrent increments of the subtotals that it has seen."""
    return history.kind == "counter" and not _verbs(history).isdisjoint(("set", "delete"))


def _may_end_sliding(history):
    """Renewals are no changes, so a TTL that one side has set wins over those of the other."""
    readers = {step.side for step in history.steps if step.verb == "read"}
    return history.start == "sliding" and any(step.ttl_s and readers - {step.side} for step in history.steps)
