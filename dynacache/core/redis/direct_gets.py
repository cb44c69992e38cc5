"""Offers reads to the node's direct read, and writes the replies that need nothing else.

A run of gets or an ``MGET`` becomes one ``GET_HITS``. A read of a collection is translated by its handler, as usual.
Offer those only while no earlier command is unanswered.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.common.wire.messages import (
    CALL,
    GET,
    GET_HITS,
    HIT_MISSED,
    MISS,
    PAYLOAD_COMPRESSED,
    PAYLOAD_RAW,
)
from dynacache.common.wire.positions import VALUE_FLAGS_AT, VALUE_PAYLOAD_AT
from dynacache.core.events import Message
from dynacache.core.redis.client import Client
from dynacache.core.redis.commands import dispatch
from dynacache.core.redis.gathered_gets import GatheredGets, are_plain
from dynacache.core.redis.mapping import value_bytes
from dynacache.core.redis.plans import Ask, Plan, Steps
from dynacache.core.redis.read_keys import ESCAPED, keys_of_gets, keys_of_mget
from dynacache.core.redis.replies import ENCODED_NULL, encode
from dynacache.core.redis.slots import Slots
from dynacache.core.redis.table import COMMANDS, ONE_KEY, READ

_COLLECTION_GROUPS: Final = ("Hashes", "Lists", "Sets", "Sorted sets")
COLLECTION_READS: Final = frozenset(
    spelling
    for name, command in COMMANDS.items()
    if command.group in _COLLECTION_GROUPS and READ in command.flags and command.keys == ONE_KEY
    for spelling in (name, name.lower())
)
"""The names of the commands that read one collection."""

_COLLECTIONS_LIMIT_COUNT: Final = 128
_COLLECTIONS_LIMIT_BYTES: Final = 24 * 1024
"""After so many reads of collections, or this much output, the rest of a pipeline is left to turns."""


@attrs.define(eq=False)
class DirectGets:
    """The direct reads of one connection. Flags and payloads are those of ``HITS``."""

    client: Client
    _slots: Slots
    finish_get: Callable[[int, bytes, int, bytes | None], None]
    """Takes the slot, key, flags and payload of a get that is unanswered or compressed."""
    finish_mget: Callable[[int, Sequence[bytes], Sequence[int], Sequence[bytes | None]], None]
    """Takes the slot, words, flags and payloads of an ``MGET`` with a key that is unanswered or not raw."""
    start_steps: Callable[[int, Steps[Any]], None]
    """Takes the slot and generator of an ``MGET`` whose other keys are gathered."""
    start_plan: Callable[[int, Sequence[bytes], Plan], None] = lambda slot, words, plan: None
    """Takes the slot, words and plan of a collection's read that needs a turn."""
    read: Callable[[Message], Message | None] = lambda request: None
    """Returns the node's reply to a read, or None if it needs a turn."""
    _gathered: GatheredGets = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._gathered = GatheredGets(self.client)

    def read_one(self, key: bytes) -> bool:
        """Offer a GET to the direct read, and return whether that has answered it."""
        head = self.client.head
        if self._slots.due != self._slots.next or (not head and key[0] in ESCAPED):
            return False
        reply = self.read((GET, 0, head + key))
        if reply is None:
            return False
        if reply[0] == MISS:
            self._slots.output.append(ENCODED_NULL[self.client.protocol])
        elif reply[VALUE_FLAGS_AT] == PAYLOAD_RAW:
            self._slots.output.append(b"$%d\r\n%b\r\n" % (len(reply[VALUE_PAYLOAD_AT]), reply[VALUE_PAYLOAD_AT]))
        else:
            self._take_read(head + key, reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT])
        return True

    def read_run(self, commands: Sequence[Sequence[bytes]]) -> int:
        """Offer the leading gets to the direct read, and start any that it leaves. Return how many were taken."""
        keys = keys_of_gets(self.client, commands)
        reply = self.read((GET_HITS, 0, keys, 0, 0, True)) if keys else None
        if reply is None:
            return 0
        _, _, flags, payloads = reply
        if flags.count(PAYLOAD_RAW) == len(keys):
            text = b"".join([b"$%d\r\n%b\r\n" % (len(payload), payload) for payload in payloads])
            self._slots.output.append(text)
            self._slots.output_bytes += len(text)
        else:
            for key, its_flags, payload in zip(keys, flags, payloads, strict=True):
                self._take_read(key, its_flags, payload)
        return len(keys)

    def read_mget(self, words: Sequence[bytes], *, is_last: bool) -> int:
        """Offer an MGET to the direct read, and ask for the keys that it leaves. Return 1 if it was taken, or 0.

        ``is_last``: no command waits behind it, so it may hold up later ones.
        """
        keys = keys_of_mget(self.client, words)
        if not keys:
            return 0
        reply = self.read((GET_HITS, 0, keys, 0, 0, True))
        if reply is None:
            flags: list[int] = [0] * len(keys)
            payloads: list[bytes | None] = [None] * len(keys)
        else:
            _, _, flags, payloads = reply
        slot = self._slots.next
        is_done = are_plain(flags)
        is_gathered = not is_done and is_last and self._gathered.is_worthwhile(slot, flags, payloads)
        if reply is None and not is_gathered:
            return 0
        self._slots.next += 1
        if is_done:
            self._slots.write(slot, encode(payloads, self.client.protocol))
            return 1
        self.client.time_command(slot, words)
        if is_gathered:
            self.start_steps(slot, self._gathered.run(words, keys, flags, payloads))
        else:
            self.finish_mget(slot, words, flags, payloads)
        return 1

    def read_collections(self, commands: Sequence[Sequence[bytes]]) -> int:
        """Answer the leading `COLLECTION_READS`, and start the first that needs a turn. Return how many were taken."""
        client = self.client
        slots = self._slots
        if client.tracking:
            return 0
        client.begin_command()
        first = slots.next
        for words in commands[:_COLLECTIONS_LIMIT_COUNT]:
            if words[0] not in COLLECTION_READS or slots.output_bytes >= _COLLECTIONS_LIMIT_BYTES:
                break
            slot = slots.next
            slots.next += 1
            plan = dispatch(client, words)
            is_one_call = type(plan) is Ask and len(plan.requests) == 1 and plan.requests[0][0] == CALL
            reply = self.read(plan.requests[0]) if is_one_call and plan.fallback is None else None
            if reply is None:
                client.time_command(slot, words)
                self.start_plan(slot, words, plan)
                break
            slots.write(slot, encode(plan.outcome((reply,)), client.protocol))
        return slots.next - first

    def _take_read(self, key: bytes, flags: int, payload: bytes | None) -> None:
        """Give a get its slot, and answer or start it."""
        slot = self._slots.next
        self._slots.next += 1
        if flags == HIT_MISSED:
            self._slots.write(slot, ENCODED_NULL[self.client.protocol])
        elif payload is None or flags & PAYLOAD_COMPRESSED:
            self.finish_get(slot, key, flags, payload)
        else:
            value = value_bytes(flags, payload)
            self._slots.write(slot, b"$%d\r\n%b\r\n" % (len(value), value))
