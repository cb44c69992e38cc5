"""Frees expired values, and the registers of keys that have been gone for the operation id lifetime.

A register is dropped only after every acceptor has accepted its absence. Otherwise one that missed the delete could
bring the value back. Each acceptor sweeps its own registers. All but the leading one wait longer, so that they rarely
compete with it.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.core.strong.acceptor import DROP, END, STATE_AT
from dynacache.core.strong.configuration import Configuration
from dynacache.core.strong.group import Group
from dynacache.core.strong.state import State, summary

_INTERVAL_S: Final = 1.0
_HURRIED_S: Final = 0.02
_HURRIED_USAGE: Final = 0.5


@attrs.define(eq=False)
class Reclamation:
    """Sweeps one page of registers at a time."""

    group: Group
    is_leading: Callable[[], bool]
    reclaimed: int = attrs.field(default=0, init=False)
    _after: bytes = attrs.field(default=b"", init=False)
    _is_busy: bool = attrs.field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.group.changed.append(lambda: self._again(_INTERVAL_S))

    def _again(self, pause_s: float) -> None:
        self.group.turn.call_at(self.group.turn.now_s + pause_s, self._tick)

    def _tick(self) -> None:
        group = self.group
        configuration = self.group.configuration
        self._again(_INTERVAL_S)
        if self._is_busy or configuration is None or not group.turn.state.clock_safe or group.why_unavailable():
            return
        may_drop = not configuration.previous and len(group.connections(configuration)) == len(configuration.members)
        expired_ms = group.turn.now_ms - (0 if self.is_leading() else group.lifetime_ms // 2)

        def is_due(_: bytes, register: bytes) -> bool:
            found, expire_ms, changed_ms = summary(register, STATE_AT)
            return 0 < expire_ms <= expired_ms if found else may_drop and changed_ms < expired_ms - group.lifetime_ms

        names, reached = group.acceptor.page(self._after, END, is_due)
        self._after = b"" if reached == END else reached
        if names:
            self._reclaim(configuration, names, may_drop)
        elif self._after and group.acceptor.used_bytes > _HURRIED_USAGE * group.limit_bytes:
            self._again(_HURRIED_S)

    def _reclaim(self, configuration: Configuration, names: list[bytes], may_drop: bool) -> None:
        group = self.group

        def choose(packed: bytes) -> bytes:
            state = State.unpack(packed)
            return state.pack() if state.expire(group.turn.now_ms) else packed

        def finished(ballot: bytes, states: dict[bytes, bytes]) -> None:
            self._is_busy = False
            if states and self._after:
                self._again(_HURRIED_S)
            if may_drop and (dead := [(name, ballot) for name, state in states.items() if self._is_dead(state)]):
                self.reclaimed += len(dead)
                group.ask(configuration, DROP, dead, lambda _: None)

        self._is_busy = True
        group.agree(configuration, names, choose, finished, needs_everyone=may_drop)

    def _is_dead(self, state: bytes) -> bool:
        found, _, changed_ms = summary(state)
        return not found and changed_ms < self.group.turn.now_ms - self.group.lifetime_ms
