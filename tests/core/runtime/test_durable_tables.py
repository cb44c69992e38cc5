"""Durable tables call back in order, and only after the sync."""

from functools import partial

from dynacache.core.runtime.durable_tables import WAITING_LIMIT, DurableTables


def test_without_a_directory_nothing_is_logged_and_nobody_waits():
    tables, called = DurableTables(), []
    tables.table("t").put(b"k", b"v")
    tables.when_synced(partial(called.append, 1))
    assert (called, tables.changes, tables.table("t").entries) == ([1], [], {b"k": b"v"})


def test_a_callback_waits_for_the_changes_before_it():
    tables, called = DurableTables(is_enabled=True), []
    table = tables.table("t")
    table.put(b"k", b"v")
    tables.when_synced(partial(called.append, "put"))
    table.delete(b"k")
    table.delete(b"absent")
    tables.when_synced(partial(called.append, "delete"))
    assert tables.changes == [("t", b"k", b"v"), ("t", b"k", None)]
    tables.synced(1)
    assert called == ["put"]
    tables.synced(2)
    tables.when_synced(partial(called.append, "idle"))
    assert called == ["put", "delete", "idle"]


def test_the_oldest_callback_is_dropped_at_the_limit():
    tables, called = DurableTables(is_enabled=True), []
    tables.table("t").put(b"k", b"v")
    for number in range(WAITING_LIMIT + 1):
        tables.when_synced(partial(called.append, number))
    tables.synced(1)
    assert called == list(range(1, WAITING_LIMIT + 1))
