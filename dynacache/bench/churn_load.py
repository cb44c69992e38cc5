"""The workload of ``bench --churn``: a cache-aside application that checks everything it reads.

Every value carries its key and the number of the batch that wrote it. A read is wrong if it returns a value from before
the last acknowledged write, delete or invalidation of that key. A miss is always allowed.
"""

import random
from collections import Counter, deque
from typing import Any

import attrs

from dynacache.client.io.blocking.client import Client
from dynacache.client.io.pipelines import Pipeline
from dynacache.errors import DynacacheError

_MIX = {"read": 45, "set": 5, "delete": 1, "invalidate": 1, "expiring": 20, "session": 15, "hash": 5, "list": 3}
_STEPS_PER_BATCH = 64
_MEAN_PAGE_BYTES = 4096
_PAGES_PER_TAG = 4
_COLLECTIONS = 500
_OPEN_SESSIONS = 500


@attrs.define
class Counts:
    """Results of one part of a run."""

    requests: int = 0
    page_reads: int = 0
    page_hits: int = 0
    older_values: int = 0
    errors: Counter[str] = attrs.field(factory=Counter)

    @property
    def hit_ratio(self) -> float:
        """Share of page reads that found a value."""
        return self.page_hits / max(1, self.page_reads)


class Workload:
    """Tagged pages that add up to the memory limit, short-lived keys that are never reused, and collections."""

    def __init__(self, client: Client, limit_bytes: int, seed: int) -> None:
        self.examples: dict[str, str] = {}
        """The first error of each kind, and the first older value."""
        self._client = client
        self._random = random.Random(seed)
        self._pages = limit_bytes // _MEAN_PAGE_BYTES
        self._padding = self._random.randbytes(2 * _MEAN_PAGE_BYTES)
        self._batch = 0
        self._oldest_allowed: dict[str, int] = {}
        self._missed: list[int] = []
        self._sessions: deque[str] = deque()
        self._last_deleted = "session:none"
        # Keys by position in the current pipeline.
        self._reads: dict[int, str] = {}
        self._writes: dict[int, list[str]] = {}

    def fill(self, counts: Counts) -> None:
        """Write every page, the most popular last. This is more than a node can hold."""
        pipeline = self._client.pipeline(raise_on_error=False)
        for page in reversed(range(self._pages)):
            self._set_page(pipeline, page)
            if page % _STEPS_PER_BATCH == 0:
                self._check(pipeline.run(), counts)

    def run_batch(self, counts: Counts) -> None:
        """Send one pipeline: the pages that the previous one missed, then random operations."""
        pipeline = self._client.pipeline(raise_on_error=False)
        while self._missed:
            self._set_page(pipeline, self._missed.pop())
        self._reads[pipeline.get(self._last_deleted)] = self._last_deleted
        for step in self._random.choices(list(_MIX), list(_MIX.values()), k=_STEPS_PER_BATCH):
            self._add(pipeline, step)
        self._check(pipeline.run(), counts)

    def _add(self, pipeline: Pipeline, step: str) -> None:
        draw = self._random
        page = int(self._pages * draw.random() ** 3)  # an eighth of the pages gets half of the requests
        new_key = f"{step}:{self._batch}:{len(pipeline)}"
        collection = f"{step}:{draw.randrange(_COLLECTIONS)}"
        match step:
            case "read":
                self._reads[pipeline.get(f"page:{page}")] = f"page:{page}"
            case "set":
                self._set_page(pipeline, page)
            case "delete":
                self._writes[pipeline.delete(f"page:{page}")] = [f"page:{page}"]
            case "invalidate":
                tag = page // _PAGES_PER_TAG
                keys = [f"page:{tag * _PAGES_PER_TAG + offset}" for offset in range(_PAGES_PER_TAG)]
                self._writes[pipeline.invalidate_tag(f"tag:{tag}")] = keys
            case "expiring":
                pipeline.set(new_key, self._value(new_key), ttl=draw.uniform(0.5, 3))
            case "session":
                pipeline.set(new_key, self._value(new_key))
                self._sessions.append(new_key)
                if len(self._sessions) > _OPEN_SESSIONS:
                    self._last_deleted = self._sessions.popleft()
                    self._writes[pipeline.delete(self._last_deleted)] = [self._last_deleted]
            case "hash":
                fields = pipeline.hash(collection)
                field = f"{collection}:{draw.randrange(8)}"
                self._reads[fields.get(field)] = field
                self._writes[fields.set(field, self._value(field), ttl=10)] = [field]
            case "list":
                pipeline.list(collection).push_left(new_key)
                pipeline.list(collection).trim(0, 8)

    def _value(self, key: str, size: int = 100) -> list[Any]:
        return [key, self._batch, self._padding[:size]]

    def _set_page(self, pipeline: Pipeline, page: int) -> None:
        key = f"page:{page}"
        value = self._value(key, self._random.randrange(2 * _MEAN_PAGE_BYTES))
        self._writes[pipeline.set(key, value, tags=[f"tag:{page // _PAGES_PER_TAG}"])] = [key]

    def _check(self, results: list[Any], counts: Counts) -> None:
        """Check the reads against earlier batches, then record the writes that were acknowledged."""
        counts.requests += len(results)
        for position, result in enumerate(results):
            if isinstance(result, DynacacheError):
                counts.errors[type(result).__name__] += 1
                self.examples.setdefault(type(result).__name__, str(result))
                self._writes.pop(position, None)
            elif position in self._reads:
                self._check_read(self._reads[position], result, counts)
        self._oldest_allowed.update((key, self._batch) for keys in self._writes.values() for key in keys)
        self._reads.clear()
        self._writes.clear()
        self._batch += 1

    def _check_read(self, key: str, value: Any, counts: Counts) -> None:
        oldest = self._oldest_allowed.get(key, 0)
        if value is not None and (value[0] != key or value[1] < oldest):
            counts.older_values += 1
            self.examples.setdefault("older value", f"{key}, changed in batch {oldest}, returned {value[:2]}")
        if key.startswith("page:"):
            counts.page_reads += 1
            if value is None:
                self._missed.append(int(key.removeprefix("page:")))
            else:
                counts.page_hits += 1
