"""What a statement does, by its text."""

import pytest

from dynacache.caching.transactions.statements import Control, classify


def test_which_statements_write():
    reads = ["SELECT 'update'", " (select 1) union (select 2);", "/* a */ -- b\nWITH a AS (SELECT 1) TABLE a"]
    reads += ['SAVEPOINT "s"', "SET LOCAL statement_timeout = 1", "SELECT 1 FOR UPDATE", b"SELECT 1"]
    reads += ["WITH a AS (SELECT 1 FOR NO KEY UPDATE) TABLE a", "USE shop", "RESET ROLE", "DESCRIBE users"]
    writes = ["/* SELECT */ UPDATE a SET b = 1", "WITH a AS (DELETE FROM b) SELECT 1", "SELECT 1; DELETE FROM a"]
    writes += ["/* a /* b */ SELECT */ DELETE FROM a"]
    writes += ["CALL anything()", "", object(), "BEGIN anything(); END;", "BEGIN; DELETE FROM a"]
    assert [each for each in reads + writes if classify(each).writes] == writes


def test_which_statements_lock():
    free = ["SELECT block FROM locks", "BEGIN"]
    locking = [f"select 1 for {mode}" for mode in ("update", "no key update", "share", "key share")]
    locking += ["LOCK TABLE a", "SELECT pg_advisory_xact_lock(1)", "BEGIN IMMEDIATE", "DELETE FROM a"]
    assert [each for each in free + locking if classify(each).locks] == locking


@pytest.mark.parametrize(
    ("text", "control", "savepoint"),
    [
        ("begin isolation level serializable;", Control.BEGIN, ""),
        ("START TRANSACTION", Control.BEGIN, ""),
        ("BEGIN; DELETE FROM a; COMMIT;", Control.COMMIT, ""),
        ("END", Control.COMMIT, ""),
        ("ROLLBACK AND CHAIN", Control.ROLLBACK, ""),
        ('SAVEPOINT "s1" /* view */', Control.SAVEPOINT, "s1"),
        ("RELEASE SAVEPOINT `s1`", Control.RELEASE, "s1"),
        ("ROLLBACK TO SAVEPOINT s1", Control.ROLLBACK_TO, "s1"),
        ("ROLLBACK TRANSACTION s1", Control.ROLLBACK_TO, "s1"),
        ("COMMIT PREPARED 'other'", None, ""),
        ("CREATE TRIGGER t AFTER DELETE ON a BEGIN DELETE FROM b; END", None, ""),
        ("SELECT '; COMMIT'", None, ""),
    ],
)
def test_which_statements_control_a_transaction(text, control, savepoint):
    assert (classify(text).control, classify(text).savepoint) == (control, savepoint)
