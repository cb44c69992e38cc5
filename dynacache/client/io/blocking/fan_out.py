"""The first attempt of a few requests, made as that of a lone request: past the queues and the deadlines of idle links.

Each owner gets one frame, and usually the next reads hold just the replies. After anything else, such as an error, a
push or a delay, the requests become calls in flight on the same links, and the general path takes over.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.blocking.link import BlockingLink


@attrs.define(eq=False)
class _Share:
    """The requests for one owner."""

    link: BlockingLink
    positions: list[int]
    """Their positions among all requests."""
    first_id: int
    """The request id of the first. The others count up from it."""
    is_sent: bool
    unusual_data: bytes = b""
    """A read that is left to the general path."""


class FanOut:
    """Call `send` and `collect`. If that returns False, call `hand_over`."""

    __slots__ = ("_is_all_sent", "_messages", "_sent_s", "_shares", "replies")

    def __init__(self, messages: list[list[Any]], now_s: float) -> None:
        self._messages = messages
        self._sent_s = now_s
        self._shares: list[_Share] = []
        self._is_all_sent = True
        self.replies: list[Any] = [None] * len(messages)

    def send(self, links: Iterable[BlockingLink], groups: Iterable[list[int]], is_dated: bool) -> None:
        """Send each link the requests at the positions in its group, with a STAMP if ``is_dated``."""
        message_at = self._messages.__getitem__
        for link, positions in zip(links, groups, strict=True):
            first_id = link.protocol.last_id + 1
            frame = link.protocol.frame_together(list(map(message_at, positions)), self._sent_s, is_dated)
            is_sent = link.send_frame(frame)
            self._shares.append(_Share(link, positions, first_id, is_sent))
            if not is_sent or link.backlog:
                self._is_all_sent = False

    def collect(self, limit_ms: int) -> bool:
        """Fill in `replies` within a time limit, and return whether they are complete."""
        if not self._is_all_sent:
            return False
        replies = self.replies
        wait_ms = limit_ms // len(replies)  # each reply may need a wait of its own
        for share in self._shares:
            link = share.link
            awaited = dict(enumerate(share.positions, share.first_id))
            while awaited:
                data = link.read() if link.wait(wait_ms) else b""
                arrived = link.protocol.replies_together(data, awaited)
                if not arrived:
                    share.unusual_data = data
                    return False
                for request_id, reply in arrived.items():
                    replies[awaited.pop(request_id)] = reply
        return True

    def hand_over(self, calls: Sequence[Call[Any]]) -> Sequence[Call[Any]]:
        """Leave the unanswered requests to their links, and return all calls. Plain requests have none until now."""
        calls = calls or self._plain_calls()
        for share in self._shares:
            for request_id, position in enumerate(share.positions, share.first_id):
                call = calls[position]
                call.reply = self.replies[position]
                if not share.is_sent:
                    share.link.submit((call,), self._sent_s)
                elif call.reply is None:
                    share.link.expect(call, self._sent_s, request_id)
            share.link.take(share.unusual_data)
        return calls

    def _plain_calls(self) -> list[Call[Any]]:
        links = {position: share.link for share in self._shares for position in share.positions}
        return [links[position].call_for(message, self._sent_s) for position, message in enumerate(self._messages)]
