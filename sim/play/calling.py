"""Makes a scenario's calls with the ordinary client, on simulated nodes or on real ones."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import count
from typing import Final, TypeVar

import attrs

from dynacache.errors import DynacacheError, UnavailableError, UncertainError

from ..hosting.client import Client
from .history import Remains, decode_value, encode_value
from .jobs import backlogs
from .load import KEYS_AT_REST, QUEUEING, Call, Hold, Kind, Load

T = TypeVar("T")

_LASTING_S: Final = 86_400
"""The least TTL of counters and sets. If they expired during a run, that would hide what they had lost."""
_AT_REST: Final = encode_value(0, 8)
_LOCK_TTL_S: Final = 30.0
"""The client's default, for a load without a TTL."""
_JOBS_PER_PUSH: Final = 1_000


@attrs.define(eq=False)
class Caller:
    """Numbers the values of all clients of a run."""

    load: Load
    _clock: Callable[[], float]
    _sleep: Callable[[float], None]
    _functions: dict[Client, Callable[[str, str, Call], bytes]] = attrs.field(factory=dict)
    """The cached function of each client."""
    _numbers: dict[str, Iterator[int]] = attrs.field(factory=lambda: defaultdict(partial(count, 1)))

    def fill(self, client: Client, keys: list[str]) -> list[Call]:
        """Write the initial values and the keys at rest to all their owners, and return those writes."""
        by_tag = defaultdict(list)
        for key in keys:
            by_tag[self.load.tag_of(key)].append(key)
        for tag, tagged in by_tag.items():
            values = dict.fromkeys(tagged, encode_value(0, self.load.value_size))
            client.set_many(values, tags=[tag] if tag else (), level="all")
        client.set_many(dict.fromkeys(KEYS_AT_REST, _AT_REST), level="all")
        return [Call("", key, Kind.SET, -1.0, -1.0, 0) for key in (*keys, *KEYS_AT_REST)]

    def prepare(self, client: Client, planned: Sequence[Call]) -> list[Call]:
        """Give the queues their initial jobs, and return those pushes. Let the cluster choose its acceptors."""
        if Kind.LOCK in self.load.mix:
            with client.lock("setup"):
                pass
        pushes = []
        for queue, length in backlogs(planned).items():
            jobs = [next(self._numbers[queue]) for _ in range(length)]
            for first in range(0, length, _JOBS_PER_PUSH):
                client.list(queue).push_right(*jobs[first : first + _JOBS_PER_PUSH], level="all")
            pushes += [Call("", queue, Kind.PUSH, -1.0, -1.0, job) for job in jobs]
        return pushes

    def make(self, client: Client, call: Call) -> None:
        """Make a call, and record its outcome in it."""
        try:
            self._send(client, call)
        except DynacacheError as error:
            call.error = type(error).__name__
            call.is_refused = error.definite

    def _send(self, client: Client, call: Call) -> None:
        key = call.key
        ttl_s = self.load.ttl_s
        lasting_s = ttl_s and max(ttl_s, _LASTING_S)
        match call.kind:
            case Kind.GET:
                stored = client.get(key)
                call.value = None if stored is None else decode_value(stored)
            case Kind.SET | Kind.MERGE if call.adds_article:
                self._add_article(client, call)
            case Kind.SET:
                tag = self.load.tag_of(key)
                client.set(key, self._next_value(call), ttl=ttl_s, tags=[tag] if tag else ())
            case Kind.DELETE:
                client.delete(key)
            case Kind.INCREMENT:
                client.increment(key, ttl=lasting_s)
            case Kind.ADD:
                call.is_declined = not client.add(key, self._next_value(call), ttl=ttl_s)
            case Kind.ADD_MEMBER:
                call.value = next(self._numbers[key])
                client.set_of(key).add(call.value, ttl=lasting_s)
            case Kind.INVALIDATE_TAG:
                client.invalidate_tag(key)
            case Kind.TOUCH:
                call.is_declined = not client.touch(key, ttl_s)
            case Kind.CACHED:
                call.value = decode_value(self._function_of(client)(key, self.load.tag_of(key), call))
            case Kind.LOCK:
                self._work_under_lock(client, call)
            case Kind.PUSH:
                call.value = next(self._numbers[key])
                client.list(key).push_right(call.value)
            case Kind.POP:
                call.value = client.list(key).pop_left()
                call.is_declined = call.value is None

    def _add_article(self, client: Client, call: Call) -> None:
        is_merge = call.kind is Kind.MERGE
        try:
            found = client.fetch(call.key, siblings=is_merge)
        except UncertainError as error:
            raise UnavailableError("the read has failed, so nothing was written") from error
        visible = [found.value] if found.found else []
        call.merged = tuple(sorted(map(decode_value, found.values if is_merge else visible)))
        client.set(call.key, self._next_value(call), context=found.version if is_merge else ..., ttl=self.load.ttl_s)

    def _function_of(self, client: Client) -> Callable[[str, str, Call], bytes]:
        def query(key: str, tag: str, call: Call) -> bytes:
            call.has_loaded = True
            self._sleep(self.load.query_time_s)
            return self._next_value(call)

        if client not in self._functions:
            tags = ["{tag}"] if Kind.INVALIDATE_TAG in self.load.mix else []
            self._functions[client] = client.cached(key="{key}", tags=tags, ttl=self.load.ttl_s)(query)
        return self._functions[client]

    def _work_under_lock(self, client: Client, call: Call) -> None:
        """Like the body of a ``with`` statement, the work goes on if the lock expires."""
        lock = client.lock(call.key, self.load.ttl_s or _LOCK_TTL_S)
        if not lock.acquire(timeout=0):
            call.is_declined = True
            return
        begin_s = self._clock()
        self._sleep(self.load.hold_time_s)
        call.hold = Hold(begin_s, self._clock(), has_expired=not lock.held)
        lock.release()

    def _next_value(self, call: Call) -> bytes:
        call.value = next(self._numbers[call.key])
        return encode_value(call.value, self.load.value_size)


def read_remains(client: Client, calls: Iterable[Call]) -> Remains:
    """Read the keys at rest, and the counters, sets and queues of some calls. What cannot be read counts as missing."""
    kinds = {call.key: call.kind for call in calls}
    counters = [key for key, kind in kinds.items() if kind is Kind.INCREMENT]
    sets = [key for key, kind in kinds.items() if kind is Kind.ADD_MEMBER]
    queues = [key for key, kind in kinds.items() if kind in QUEUEING]
    found = _read(partial(client.get_many, [*KEYS_AT_REST, *counters])) or {}
    return Remains(
        at_rest={key for key in KEYS_AT_REST if found.get(key) == _AT_REST},
        counters={key: found.get(key, 0) for key in counters},
        members={key: _read(client.set_of(key).members) or set() for key in sets},
        queues={key: _read(client.list(key).range) or [] for key in queues},
    )


def _read(read: Callable[..., T]) -> T | None:
    """Ask all owners, or fewer if the cluster has not recovered."""
    for level in ("all", "quorum", "one"):
        try:
            return read(level=level)
        except DynacacheError:
            continue
    return None
