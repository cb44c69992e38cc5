"""Puts the replies of one Redis connection in order. Each command gets the next *slot*, and may finish at any time."""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import CommandError

_UNCERTAIN: Final = b"-UNCERTAIN "
_TRYAGAIN: Final = b"-TRYAGAIN "
_OUTAGES: Final = (_UNCERTAIN, _TRYAGAIN, b"-CLUSTERDOWN ")


def always(_slot: int) -> bool:
    """The `Slots.may_repeat` of a client that repeats no part of a pipeline by itself."""
    return True


def fails_as_one_server(client: Client) -> bool:
    """Return whether to fail only in the ways that a single Redis server does. Task queues exit on any other error."""
    return bool(client.head) and client.shared.host.may_be_colocated(client.namespace)


def inside_exec(client: Client, replies: list[bytes]) -> list[bytes]:
    """Return the replies of a transaction's commands, with their errors translated as `Slots.write` does.

    If one is ``UNCERTAIN``, raise it as the reply of the whole transaction, which closes the connection.
    """
    if not fails_as_one_server(client):
        return replies
    for reply in replies:
        if reply.startswith(_UNCERTAIN):
            raise CommandError("UNCERTAIN a command of the transaction may have been applied")
    return [_as_loading(reply) if reply.startswith(_OUTAGES) else reply for reply in replies]


def _as_loading(error: bytes) -> bytes:
    return b"-LOADING " + error.partition(b" ")[2]


@attrs.define(eq=False)
class Slots:
    """The commands from `due` up to `next` have started, and their replies are not in `output` yet."""

    client: Client
    output: list[bytes]
    output_bytes: int = 0
    next: int = 1
    due: int = 1
    """The slot whose reply is written next."""
    last_write: int = 0
    """The slot of the newest command that writes."""
    early: dict[int, bytes] = attrs.field(factory=dict)
    """The encoded replies that wait for an earlier one, by slot."""
    early_bytes: int = 0
    may_repeat: Callable[[int], bool] = always
    """Returns whether the command of a slot may get an error after which the client sends it again."""

    def write(self, slot: int, text: bytes, expand: Callable[[bytes], bytes] | None = None) -> None:
        """Take the encoded reply of a slot. A node that is not ready says LOADING, for which clients wait.

        If the slot has several commands, ``expand`` makes all their replies from the one error.
        """
        client = self.client
        early = self.early
        if text.startswith(_OUTAGES):
            is_one_server = fails_as_one_server(client)
            if is_one_server and text.startswith(_UNCERTAIN):
                client.is_closing = True
                return
            if is_one_server or (text.startswith(_TRYAGAIN) and client.shared.host.unavailable()):
                text = _as_loading(text)
            elif not text.startswith(_UNCERTAIN) and not self.may_repeat(slot):
                text = b"-ERR not applied: " + text.partition(b" ")[2]
        if expand is not None:
            text = expand(text)
        if slot != self.due:
            early[slot] = text
            self.early_bytes += len(text)
            return
        self.output.append(text)
        self.output_bytes += len(text)
        slot += 1
        while slot in early:
            text = early.pop(slot)
            self.output.append(text)
            self.early_bytes -= len(text)
            slot += 1
        self.due = slot
        if client.tracking:
            client.tracking.answered(slot)
