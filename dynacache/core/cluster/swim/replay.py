"""An anti-replay window for datagrams.

The latest stamps of each sender are remembered, and any stamp up to the newest forgotten one is rejected. This is
IPsec's window (RFC 4303, section 3.4.3) with a list instead of a bitmap, since stamps are times and have gaps. The
codec rejects packets outside the clock tolerance first, so old stamps can be dropped.

A (sender, stamp) pair is accepted at most once while fewer than `senders_limit` senders are active. At that limit the
least recently heard sender is dropped.
"""

from __future__ import annotations

import attrs


@attrs.define
class _Sender:
    floor: int = -1
    newest: int = -1
    stamps: list[int] = attrs.field(factory=list)
    """In arrival order, which is almost always ascending, so the list is rarely searched."""


@attrs.define
class ReplayWindow:
    """Up to `_stamps_limit` stamps for each of `_senders_limit` senders."""

    _stamps_limit: int
    _senders_limit: int
    dropped_senders: int = 0
    _senders: dict[str, _Sender] = attrs.field(factory=dict)

    def __len__(self) -> int:
        return len(self._senders)

    def accept(self, sender: str, stamp: int, oldest: int) -> bool:
        """Return whether a stamp is new. Stamps below `oldest` are rejected by the caller, and forgotten here."""
        window = self._senders.pop(sender, None)
        if window is None:
            window = _Sender()
            self._make_room()
        self._senders[sender] = window
        stamps = window.stamps
        if stamp > window.newest:
            window.newest = stamp
        elif stamp <= window.floor or stamp in stamps:
            return False
        stamps.append(stamp)
        if stamps[0] < oldest or len(stamps) > self._stamps_limit:
            self._forget(window, oldest)
        return True

    def _forget(self, window: _Sender, oldest: int) -> None:
        stamps = window.stamps
        count = max(0, len(stamps) - self._stamps_limit)
        while count < len(stamps) and stamps[count] < oldest:
            count += 1
        window.floor = max(window.floor, *stamps[:count])
        del stamps[:count]

    def _make_room(self) -> None:
        if len(self._senders) >= self._senders_limit:
            del self._senders[next(iter(self._senders))]
            self.dropped_senders += 1
