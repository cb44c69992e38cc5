"""Interleaves two Django requests that are made of the usual cache idioms. `django_hooks` runs this with many seeds.

Afterwards, a cached row must equal the database's. Every other key must be as in Django's own in-memory backend, which
gets the same calls and knows nothing of transactions. `Doubt` names the exceptions, and so does the reference.
"""

import enum
import itertools
import random

from django.core.cache import cache
from django.core.cache.backends.locmem import LocMemCache
from django.db import connection, transaction

ROWS = ["number", "text"]
OTHERS = ["attempts", "visits", "quota", "throttle", "lock", "session0", "session1", "guest0", "guest1"]


class Doubt(enum.Enum):
    RELEASE = "a delete after the transaction's own add may release a lock, so it is not repeated for a row either"
    LATE_FILL = "a plain fill stores a row that it read before another request's commit"
    LOCK_AS_REFILL = "a lock that is released, missed and taken again after a query makes the calls of a refill"
    RESET_AS_ROW = "a counter that is deleted and set is erased like a row, by a rollback or another request's reset"
    UNCOUNTED = "a plain value of get_or_set that is rolled back before its first increment may be a row"


def query(text, *values):
    with connection.cursor() as cursor:
        cursor.execute(text, values or None)
        return cursor.fetchone()[0] if cursor.description else None


def read_row(row):
    value = query("SELECT value FROM settings WHERE name = %s", row)
    return value if row == "number" else f"text {value}"


class Interleaving:
    """The seed is also the version of its keys."""

    def __init__(self, seed):
        self.seed = seed
        self.chance = random.Random(seed)
        self.model = LocMemCache(f"model {seed}", {})
        self.values = itertools.count(1000 * seed)
        self.doubts = {}
        self.writers = {}
        self.commits = dict.fromkeys(ROWS, 0)
        self.resetters = set()
        self.differing = set()
        self.log = []

    def wrong_keys(self, threads):
        """Run each request in its thread, one step at a time."""
        for backend in (cache, self.model):
            backend.set_many({"quota": 3, "guest0": {}, "guest1": {}}, None, version=self.seed)
        idioms = self.chance.choice([ROW_IDIOMS, OTHER_IDIOMS, ROW_IDIOMS + OTHER_IDIOMS])
        idioms = self.chance.sample(idioms, 3)  # with only a few, the requests meet on their keys
        running = {thread: Request(self, number, idioms).run() for number, thread in enumerate(threads)}
        while running:
            thread = self.chance.choice(list(running))
            if thread.submit(next, running[thread], "ended").result():
                del running[thread]
        found = cache.get_many(ROWS + OTHERS, version=self.seed)
        self.differing |= {row for row in ROWS if row in found and found[row] != read_row(row)}
        self.differing |= {key for key in OTHERS if found.get(key) != self.model.get(key, version=self.seed)}
        return self.differing - self.doubts.keys()


class Request:
    """Each idiom yields where the other request may run."""

    def __init__(self, shared, number, idioms):
        self.shared = shared
        self.chance = shared.chance
        self.number = number
        self.idioms = idioms
        self.added = set()
        self.released = set()
        self.resets = 0

    def run(self):
        is_committed = yield from self.block(self.chance.randint(2, 5))
        for row in [row for row, writer in self.shared.writers.items() if writer is self]:
            del self.shared.writers[row]
            self.shared.commits[row] += is_committed
            if row in self.released:
                self.shared.doubts[row] = Doubt.RELEASE

    def block(self, length):
        commits = self.chance.random() < 0.65
        resets = self.resets
        self.note("begin")
        with transaction.atomic():
            for _ in range(length):
                if self.chance.random() < 0.3:
                    query("INSERT INTO visits VALUES (1)")
                    self.note("write")
                is_savepoint = length > 2 and self.chance.random() < 0.2
                yield from self.block(2) if is_savepoint else self.chance.choice(self.idioms)(self)
                yield
            transaction.set_rollback(not commits)
        self.note("commit" if commits else "roll back")
        if not commits and self.resets > resets:
            self.shared.doubts["quota"] = Doubt.RESET_AS_ROW
        if not commits and self.shared.model.get("attempts", version=self.shared.seed) == 0:
            self.shared.doubts["attempts"] = Doubt.UNCOUNTED
        return commits

    def note(self, *event):
        self.shared.log.append(f"{self.number}: {event}")

    def call(self, method, key, *arguments):
        def result_of(backend):
            try:
                return getattr(backend, method)(key, *arguments, version=self.shared.seed)
            except ValueError:
                return "missing"

        result = result_of(cache)
        self.note(method, key, *arguments, "->", result)
        if key in OTHERS and result != result_of(self.shared.model):
            self.shared.differing.add(key)
        if method == "add" and result:
            self.added.add(key)
        if method == "delete" and key in self.added:
            self.released.add(key)
        return result

    # Rows.

    def any_row(self):
        return ROWS[(self.shared.seed + (self.chance.random() < 0.2)) % 2]

    def write(self, row):
        if self.shared.writers.setdefault(row, self) is self:  # or else it would wait for the other request
            query("UPDATE settings SET value = %s WHERE name = %s", next(self.shared.values), row)
            self.note("update", row)

    def fill(self, row=None):
        row = row or self.any_row()
        method = self.chance.choice(["set", "add", "set_many"])
        if self.call("get_many", [row]) if method == "set_many" else self.call("get", row):
            return
        value = read_row(row)
        commits = self.shared.commits[row]
        yield
        if commits != self.shared.commits[row]:
            self.shared.doubts[row] = Doubt.LATE_FILL
        result = self.call(method, {row: value}) if method == "set_many" else self.call(method, row, value)
        if result is not False:
            self.released.discard(row)

    def change(self):
        row = self.any_row()
        self.write(row)
        yield
        self.call("delete", row)

    def change_and_store(self):
        row = self.any_row()
        self.write(row)
        self.call("delete", row)
        yield
        self.call("set", row, read_row(row))

    def fill_halfway(self):
        row = self.any_row()
        self.write(row)
        self.call("delete", row)
        yield from self.fill(row)
        self.write(row)

    # What the database does not have.

    def count_attempt(self):
        self.call("get_or_set", "attempts", 0)
        yield
        if self.chance.random() < 0.8:
            self.call("incr", "attempts")

    def count_visit(self):
        self.call("add", "visits", 0)
        yield
        self.call("incr", "visits")

    def use_quota(self):
        if self.chance.random() < 0.4:
            self.call("delete", "quota")
            self.call("set", "quota", 0)
            self.resets += 1
            self.shared.resetters.add(self)
            if len(self.shared.resetters) > 1:
                self.shared.doubts["quota"] = Doubt.RESET_AS_ROW
        yield
        self.call("incr", "quota")

    def throttle(self):
        history = self.call("get", "throttle") or []
        yield
        self.call("set", "throttle", [*history, self.number])

    def lock(self):
        looks_first = self.shared.seed % 2
        if (looks_first and self.call("get", "lock")) or not self.call("add", "lock", f"holder {self.number}"):
            return
        yield
        if self.chance.random() < 0.8:
            self.call("delete", "lock")
        elif looks_first and "lock" in self.released:
            self.shared.doubts["lock"] = Doubt.LOCK_AS_REFILL

    def log_in(self):
        session = f"session{self.number}"
        self.call("add", session, {})
        self.call("delete", f"guest{self.number}")
        yield
        self.call("get", session)
        self.call("set", session, {"user": self.number})


ROW_IDIOMS = [Request.fill, Request.change, Request.change_and_store, Request.fill_halfway]
OTHER_IDIOMS = [
    Request.count_attempt,
    Request.count_visit,
    Request.use_quota,
    Request.throttle,
    Request.lock,
    Request.log_in,
]
