"""Lists the keys of a colocated namespace for a program: those of the local replica, with the program's own changes.

A replica that is catching up may lack keys or hold deleted ones, so its pages are merged with another owner's.
"""

from bisect import bisect_right
from functools import partial
from typing import Final

import attrs

from dynacache.common.namespaces.names import prefix, qualify
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT, pack_cursor, unpack_cursor
from dynacache.common.wire.messages import ERROR, FLAG_ONE_PARTITION, GET, SCAN
from dynacache.common.wire.patterns import compile_pattern, match_cost
from dynacache.common.wire.requests import RID_AT, build
from dynacache.core.coordinator.request.forward import Forwarder
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.coordinator.scan.scanner import Page
from dynacache.core.coordinator.transaction.programs import KeyPage, KeyQuery
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.coordinator.voting.acknowledgements import ITSELF
from dynacache.core.datatypes.members import NotYet
from dynacache.core.datatypes.reading import read
from dynacache.core.events import Message
from dynacache.errors import DynacacheError, NotEnoughReplicas, Overloaded

_SORTING_STEPS: Final = 8
"""The steps that one attempt spends on sorting a large partition."""


def stored_page(transaction: Transaction, head: bytes, query: KeyQuery, *, may_wait: bool) -> KeyPage:
    """Return a page of the stored keys behind ``head``. Raises ``NotYet`` or ``DynacacheError``."""
    context = transaction.context
    may_wait = may_wait and not transaction.is_overdue()
    page = Page(
        prefix=head + query.prefix,
        match=compile_pattern(query.pattern),
        count=query.count,
        now_ms=context.turn.now_ms,
        store=context.local.store,
        cost_per_byte=match_cost(query.pattern),
    )
    after = head + query.after
    for _ in range(_SORTING_STEPS):
        last = page.take(transaction.partition, after)
        if last != after:
            keys = [key.removeprefix(head) for key in page.keys]
            return KeyPage(keys, last=(last or b"").removeprefix(head), examined=page.examined)
    if may_wait:
        raise NotYet
    raise Overloaded("the keys are still being sorted for a scan, and the transaction was not run")


def with_changes(transaction: Transaction, head: bytes, query: KeyQuery, page: KeyPage) -> KeyPage:
    """Add the keys that an attempt has created in a page's range, and remove those that it has deleted."""
    absent = [name for name in page.disputed if not _exists(transaction, head + name)]
    matches = compile_pattern(query.pattern)
    cost_per_byte = match_cost(query.pattern)
    used = sorted(key for key in transaction.copies if key.startswith(head))
    start = bisect_right(used, head + query.after)
    stop = bisect_right(used, head + page.last) if page.last else len(used)
    keys = set(page.keys).difference(absent)
    examined = page.examined
    for key in used[start:stop]:
        name = key.removeprefix(head)
        record = transaction.copies[key].stored
        examined += 1 + cost_per_byte * len(name)
        if record is None:
            continue
        if matches(name) and read(record, transaction.context.turn.now_ms).found:
            keys.add(name)
        else:
            keys.discard(name)
    return KeyPage(sorted(keys), page.last, examined)


def _exists(transaction: Transaction, key: bytes) -> bool:
    update = transaction.load(Request(GET, 0, key, transaction.level, transaction.timeout_ms), only_reads=True)
    transaction.context.operations.decode_current(update)
    return update.found


@attrs.define(eq=False)
class PeerPages:
    """The pages that one program has fetched from other owners. They are large, because each costs it an attempt."""

    forwarder: Forwarder
    _pages: dict[KeyQuery, KeyPage] = attrs.field(factory=dict)
    _is_fetching: bool = False
    _failure: str = ""

    def merged_page(self, transaction: Transaction, head: bytes, query: KeyQuery) -> KeyPage:
        """Like `stored_page`, with the keys that either replica holds."""
        theirs = self._page(transaction, query)
        ours = stored_page(transaction, head, query, may_wait=True)
        last = min(filter(None, (ours.last, theirs.last)), default=b"")
        our_keys = {key for key in ours.keys if not last or key <= last}
        their_keys = {key for key in theirs.keys if not last or key <= last}
        store = transaction.context.local.store
        disputed = [key for key in sorted(our_keys ^ their_keys) if store.peek(transaction.partition, head + key)]
        return KeyPage(sorted(our_keys | their_keys), last, max(ours.examined, theirs.examined), disputed)

    def _page(self, transaction: Transaction, query: KeyQuery) -> KeyPage:
        """Answer a query from a fetched page. Raises ``NotYet`` until there is one."""
        for asked, page in self._pages.items():
            is_same_listing = asked.namespace == query.namespace and asked.pattern == query.pattern
            is_in_range = asked.after <= query.after and (not page.last or query.after < page.last)
            if is_same_listing and is_in_range:
                start = bisect_right(page.keys, query.after)
                stop = start + query.count
                keys = page.keys[start:stop]
                return KeyPage(keys, last=keys[-1] if stop < len(page.keys) else page.last, examined=len(keys))
        if self._failure or transaction.is_overdue():
            reason = self._failure or "no other owner has answered in time"
            raise NotEnoughReplicas(f"cannot list keys while the coordinator is catching up: {reason}")
        if not self._is_fetching:
            self._fetch(transaction, query)
        raise NotYet

    def _fetch(self, transaction: Transaction, query: KeyQuery) -> None:
        context = transaction.context
        request = build(
            SCAN,
            cursor=pack_cursor(transaction.partition, query.after and qualify(query.namespace, query.after)),
            prefix=qualify(query.namespace, query.prefix),
            pattern=query.pattern,
            count=PAGE_LIMIT_COUNT,
            # Two lagging replicas are enough. An incomplete one needs a peer that is up to date.
            flags=FLAG_ONE_PARTITION if transaction.route.complete else 0,
        )
        request[RID_AT] = context.acknowledgements.expect(partial(self._fetched, query))
        self._is_fetching = True
        try:
            self.forwarder.forward(Ticket(ITSELF, request), request, transaction.timeout_ms)
        except DynacacheError as error:
            context.turn.fail(ITSELF, request[RID_AT], error)

    def _fetched(self, query: KeyQuery, reply: Message) -> bool:
        self._is_fetching = False
        if reply[0] == ERROR:
            _, _, _, self._failure, *_ = reply
            return True
        _, _, cursor, qualified = reply
        head = prefix(query.namespace)
        _, last = unpack_cursor(cursor)
        is_sorting = cursor and not last
        if not is_sorting:
            keys = [key.removeprefix(head) for key in qualified]
            self._pages[query] = KeyPage(keys, last.removeprefix(head), examined=len(keys))
        return True
