"""Whether and when the owners of each key agreed, from the changes to all replicas and hints."""

from collections.abc import Iterable
from typing import NamedTuple

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import State

from ..recording.ledger import Seen, covered
from ..recording.states import decode
from .history import History

_NOTHING = State({}, frozenset(), {})


class Change(NamedTuple):
    """What a replica or a hint holds from some time on."""

    sequence: int
    at_s: float
    key: str
    node: str
    hint_for: str
    state: State


class Agreement:
    """The replicas of one history."""

    def __init__(self, history: History) -> None:
        self._history = history
        events = [each for each in history.changes if each.key.decode(errors="replace") in history.owners]
        self.changes = [
            Change(each.sequence, each.at_s, each.key.decode(), each.node_id, each.place, state_of(each.after))
            for each in events
        ]
        self._final = {(each.key, each.node): each.state for each in self.changes if not each.hint_for}

    def at_end(self, key: str) -> list[State]:
        """Return what each owner of a key holds in the end."""
        return [self._final.get((key, node), _NOTHING) for node in self._history.owners[key]]

    def differing(self) -> list[str]:
        """Return the keys whose owners hold different versions at the end."""
        return [key for key in self._history.owners if len({frozenset(each.dots) for each in self.at_end(key)}) > 1]

    def agreed_s(self, since_s: float) -> float | None:
        """Return when every owner had seen all that existed at some time and was not lost, or None if one never did."""
        then = {(each.key, each.node, each.hint_for): each.state for each in self.changes if each.at_s <= since_s}
        wanted: dict[str, set[Dot]] = {key: set() for key in self._history.owners}
        for (key, _, _), state in then.items():
            wanted[key] |= {dot for dot in state.dots if any(_has_seen(each, [dot]) for each in self.at_end(key))}
        behind = {
            (key, node)
            for key, owners in self._history.owners.items()
            for node in owners
            if not _has_seen(then.get((key, node, ""), _NOTHING), wanted[key])
        }
        agreed_s = since_s
        for change in self.changes:
            is_awaited = change.at_s > since_s and not change.hint_for and (change.key, change.node) in behind
            if is_awaited and _has_seen(change.state, wanted[change.key]):
                behind.remove((change.key, change.node))
                agreed_s = change.at_s
        return None if behind else agreed_s


def state_of(record: bytes | None) -> State:
    """Decode a record, which may be absent."""
    return decode(record) if record else _NOTHING


def _has_seen(state: State, dots: Iterable[Dot]) -> bool:
    return all(covered(Seen(state.context, state.cloud), dot) for dot in dots)
