"""A value that is set after an invalidation outlives its repeat, unless another caller has removed it."""

import pytest
from sqlalchemy import event
from sqlalchemy.orm import Session

import dynacache
from dynacache.core.node.catalogue.invalidation_log import InvalidationLog
from tests.caching.transactions.application import (
    demote,
    elsewhere,
    touch,
)

REMOVALS = {
    "key": lambda cache: cache.invalidate("code:1"),
    "tag": lambda cache: cache.invalidate_tag("user"),
    "pattern": lambda cache: cache.invalidate_pattern("code:*"),
    "flush": lambda cache: cache.flush(),
}
CHANGES = REMOVALS | {
    "set": lambda cache: cache.set("code:1", "theirs", tags=["user"]),
    "second tag": lambda cache: cache.invalidate_tag("codes"),
}
TAGS = ["codes", "user"]
each_removal = pytest.mark.parametrize("removal", REMOVALS)


def in_a_pipeline(cache):
    with cache.pipeline() as pipeline:
        pipeline.set("code:1", 7, ttl=900, tags=TAGS)


def in_a_batch(cache):
    with cache.atomic() as batch:
        batch.set("code:1", 7, ttl=900, tags=TAGS)


@each_removal
@pytest.mark.parametrize(
    "store",
    [
        lambda cache: cache.set("code:1", 7, ttl=900, tags=TAGS),
        lambda cache: cache.set("code:1", 7, ttl=900, tags=TAGS, sliding=True),
        lambda cache: [cache.add("code:1", value, ttl=900, tags=TAGS) for value in (7, 8)],
        lambda cache: cache.set_many({f"code:{number}": 7 for number in range(10)}, ttl=900, tags=TAGS),
        lambda cache: (cache.set("code:1", 6, ttl=900, tags=TAGS), cache.increment("code:1")),
        in_a_pipeline,
        in_a_batch,
    ],
)
def test_it_stays_and_the_repeat_is_complete(engine, cache, removal, store):
    with Session(engine) as db, db.begin():
        REMOVALS[removal](cache)
        store(cache)
        touch(db)
        elsewhere(lambda: cache.set("code:old", "old", tags=TAGS))
    found = cache.fetch("code:1")
    assert [found.value, found.tags, cache.exists("code:old")] == [7, (b"codes", b"user"), removal == "key"]
    assert 0 < found.ttl <= 900


@each_removal
@pytest.mark.parametrize("change", CHANGES)
def test_it_never_returns_after_a_change_at_any_step_of_the_repeat(engine, cache, sent, removal, change):
    def commit(step):
        with Session(engine) as db, db.begin():
            sent.before = lambda calls: None
            REMOVALS[removal](cache)
            cache.set("code:1", "own", tags=TAGS)
            sent.clear()
            sent.before = lambda calls: len(sent) == step and CHANGES[change](cache)
        return len(sent), cache.get("code:1")

    steps, value = commit(0)
    assert [steps, value] == [4 if removal == "key" else 7, "own"]
    assert "own" not in [commit(step)[1] for step in range(1, steps + 1)]


def test_an_unrelated_invalidation_does_not_erase_it(engine, cache, sent):
    with Session(engine) as db, db.begin():
        cache.invalidate_pattern("code:*")
        cache.set("code:1", "own")
        sent.before = lambda calls: cache.invalidate_pattern("other:*")
    assert [cache.get("code:1"), cache.ttl("code:1")] == ["own", None]


@each_removal
def test_a_node_that_gives_no_report_proves_nothing_about_markers(engine, cache, monkeypatch, removal):
    def refuse(*_):
        raise dynacache.PermissionDenied("no reports")

    monkeypatch.setattr(InvalidationLog, "report", refuse)
    with Session(engine) as db, db.begin():
        REMOVALS[removal](cache)
        cache.set("code:1", "own", tags=TAGS)
    assert cache.exists("code:1") == (removal == "key")


@each_removal
@pytest.mark.parametrize("is_inside", [True, False])
def test_it_is_erased_if_its_savepoint_was_rolled_back(engine, cache, removal, is_inside):
    with Session(engine) as db, db.begin():
        touch(db)
        REMOVALS[removal](cache)
        cache.set("code:1", "own", tags=TAGS)
        with db.begin_nested() as nested:
            if is_inside:
                cache.set("code:1", "undone", tags=TAGS)
            demote(db)
            nested.rollback()
    assert cache.get("code:1") == (None if is_inside else "own")


def test_a_listener_may_set_it_after_the_commit(engine, cache):
    with Session(engine) as db, db.begin():
        event.listen(db, "after_commit", lambda _: cache.set("code:1", "own"))
        touch(db)
        cache.flush()
    assert cache.get("code:1") == "own"


@each_removal
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_number_stays_if_it_has_only_been_incremented(engine, cache, removal, is_replaced):
    with Session(engine) as db, db.begin():
        REMOVALS[removal](cache)
        cache.set("code:1", 5, tags=TAGS)
        elsewhere(lambda: cache.set("code:1", 6, tags=TAGS) if is_replaced else cache.increment("code:1"))
        cache.increment("code:1")
    assert cache.get("code:1") == (None if is_replaced else 7)


def test_a_counter_keeps_the_increments_that_arrive_during_the_repeat(engine, cache, sent):
    for first_step in range(1, 4):
        with Session(engine) as db, db.begin():
            cache.invalidate("count")
            cache.set("count", 0)
            sent.clear()
            sent.before = lambda calls, step=first_step: len(sent) >= step and cache.increment("count")
        sent.before = lambda calls: None
        assert len(sent) - first_step + 1 == cache.get("count")
