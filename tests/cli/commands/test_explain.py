"""What a key's owners tell of it, joined: on real node cores in virtual time."""

import re

import pytest

from dynacache.cli.output import Result
from dynacache.common.wire.messages import CALL, DELETE, GET
from dynacache.types import Level
from tests.cli.core_client import CoreClient, acquainted
from tests.messages import set_message


def row(answer: Result, node: str) -> tuple[object, ...]:
    return next(each for each in answer.tables[0].rows if each[0] == node)


def write(cores, node: str = "n1", level: int = Level.ALL, ttl_ms: int = 0):
    cores.cluster.ask(node, set_message(b"key", b"value", level=level, timeout_ms=500, ttl_ms=ttl_ms), 0.6)


def test_a_value_that_is_everywhere_the_same(command, cores):
    write(cores, ttl_ms=60_000)
    answer = command("explain key").result
    assert answer.exit_code == 0
    assert [each[1] for each in answer.tables[0].rows] == ["owner"] * 3
    assert {each[2] for each in answer.tables[0].rows} == {"value, 5 bytes"}
    clocks = {str(each[3]) for each in answer.tables[0].rows}
    assert len(clocks) == 1
    assert clocks.pop().startswith("n"), "an actor has the name of the node whose process it is"
    assert all(str(each[5]).startswith("in ") for each in answer.tables[0].rows)
    assert "now: stored, and identical on all replicas that responded" in answer.notes
    assert answer.notes[-1] == "last miss: none remembered"


def test_a_collection_that_is_everywhere_the_same(command, cores):
    cores.cluster.ask("n1", [CALL, b"key", 48, [[1.0, b"a", 2.0, b"b"]], Level.ALL], 0.6)
    answer = command("explain key").result
    assert {str(each[2]).partition(",")[0] for each in answer.tables[0].rows} == {"sorted set of 2"}
    assert "now: stored, and identical on all replicas that responded" in answer.notes


def test_a_node_that_lacks_it_and_the_hint_that_waits(command, cores):
    cores.cluster.cut_link("n1", "n3")
    cores.cluster.cut_link("n2", "n3")
    write(cores, level=Level.QUORUM)
    answer = command("explain key").result
    assert row(answer, "n3")[2] == "none"
    assert str(row(answer, "n3")[8]).startswith("n1 (")
    assert answer.record["hints"][0]["holder"] == "n1"
    assert any("n1 holds a hint for n3" in remark for remark in answer.notes)
    assert any("stored on n1, n2 only" in remark or "stored on n2, n1 only" in remark for remark in answer.notes)


def test_a_delete_and_the_miss_that_followed(command, cores):
    write(cores)
    cores.cluster.ask("n1", [DELETE, b"key", Level.ALL])
    cores.pause(2.0)
    cores.cluster.ask("n2", [GET, b"key", Level.QUORUM])
    answer = command("explain key").result
    assert str(row(answer, "n2")[2]).startswith("tombstone, 2.")
    assert "now: deleted" in answer.record["verdict"]
    assert answer.record["last_miss"]["reason"] == "deleted"
    assert answer.record["last_miss"]["coordinator"] == "n2"
    assert "via n2 at level quorum: deleted" in answer.notes[-1]


def test_an_expired_value(command, cores):
    write(cores, ttl_ms=1_000)
    cores.pause(0.6)
    answer = command("explain key").result
    assert {each[2] for each in answer.tables[0].rows} == {"expired"}
    assert all(str(each[5]).endswith(" ago") for each in answer.tables[0].rows)
    assert answer.record["verdict"].startswith("now: expired on n")


def test_an_eviction(command, cores):
    write(cores)
    for node in cores.cluster.nodes.values():
        node.engine.store.set_limit(node.engine.store.usage().total_bytes - 1)
        node.engine.cleanup.collect(node.engine.store.now_ms)
    answer = command("explain key").result
    assert str(row(answer, "n1")[2]).startswith("evicted (version written 2023-")
    assert "now: evicted on" in answer.record["verdict"]


def test_what_went_without_a_trace_is_told(command, cores):
    write(cores, ttl_ms=1_000)
    cores.pause(4.0)
    for node in cores.cluster.nodes.values():
        node.engine.cleanup.collect(node.turn.now_ms)
    answer = command("explain key").result
    assert {each[2] for each in answer.tables[0].rows} == {"none (expired)"}
    assert answer.record["verdict"].startswith("now: expired, according to n")


def test_a_key_that_nobody_knows(command, cores):
    assert "never written" in command("explain nothing").result.record["verdict"]


def test_concurrent_versions_have_different_clocks_until_they_meet(command, cores):
    cores.cluster.cut_link("n1", "n2")
    cores.cluster.cut_link("n1", "n3")
    cores.cluster.cut_link("n2", "n3")
    write(cores, "n1", Level.ONE)
    write(cores, "n2", Level.ONE)
    answer = command("explain key").result
    assert row(answer, "n1")[3] != row(answer, "n2")[3]
    assert "different versions" in answer.record["verdict"]


def test_each_sibling_has_its_clock_entry_but_a_collection_has_no_siblings(command, cores):
    cores.cluster.cut_link("n1", "n2")
    cores.cluster.cut_link("n1", "n3")
    cores.cluster.nodes["n2"].local.issuer.change_writer()  # as after a lost vote
    for node in ("n1", "n2"):
        write(cores, node, Level.ONE)
        cores.cluster.ask(node, [CALL, b"scores", 48, [[1.0, node.encode()]], Level.ONE], 0.6)
    cores.cluster.heal()
    cores.pause(15)
    answer = command("explain key").result
    assert row(answer, "n1")[2:4] == ("2 concurrent versions, 10 bytes", "n1:1 n2:1")
    siblings = [note.partition(", written")[0] for note in answer.notes if note.startswith("sibling ")]
    assert siblings == ["sibling n2:1: 5 bytes", "sibling n1:1: 5 bytes"]
    answer = command("explain scores").result
    assert row(answer, "n1")[2].startswith("sorted set of 2, ")
    assert re.fullmatch(r"(n\d(#\d)?:\d ?)+", row(answer, "n1")[3])
    assert not any("sibling" in note for note in answer.notes)


def test_an_owner_that_is_silent_has_its_row(command, cores):
    write(cores)
    cores.cluster.kill("n2")
    answer = command("explain key").result
    assert row(answer, "n2")[:3] == ("n2", "owner", "n2:1: connection refused")
    assert "n2 did not answer" in answer.record["verdict"]
    assert answer.exit_code == 0


def test_a_warming_copy_says_so(command, cores):
    write(cores)
    cores.cluster.kill("n2")
    cores.cluster.restart("n2")
    cores.pause(0.2)
    answer = command("explain key").result
    assert row(answer, "n2")[6] == "warming"
    assert "n2 incomplete" in answer.record["verdict"]


def test_members_that_hold_nothing_are_counted(command, use_client):
    five = CoreClient(cluster=acquainted(5))
    write(five)
    use_client(five)
    answer = command("explain key").result
    assert len(answer.tables[0].rows) == 3
    assert "2 other nodes reported nothing" in answer.notes
    assert len(answer.record["owners"]) == 3
    assert len(answer.record["fallbacks"]) == 2


@pytest.mark.parametrize("owners_left", [0, 1])
def test_without_any_owner_it_is_an_exit_code(command, use_client, owners_left: int):
    five = CoreClient(cluster=acquainted(5))
    owners = five.owners("key")["owners"]
    for owner in owners[owners_left:]:
        five.cluster.kill(owner)
    use_client(five)
    answer = command("explain key").result
    assert answer.exit_code == (0 if owners_left else 4)
    assert bool(answer.error) is (not owners_left)
