"""A blocked client does not poll while its node's replica is empty, and still sees a push through another node."""

import pytest

from tests.core.node.layouts import configure
from tests.core.redis.clients import Clients

POPPED = b"*2\r\n$4\r\njobs\r\n$3\r\njob\r\n"


def requests_in(clients, seconds):
    first_rid = clients.cluster.next_rid
    for _ in range(int(1000 * seconds)):
        clients.step()
    return clients.cluster.next_rid - first_rid


@pytest.mark.parametrize("history", [[], ["RPUSH jobs old", "LPOP jobs"], ["RPUSH jobs old", "DEL jobs"]])
@pytest.mark.parametrize("is_colocated", [False, True])
def test_an_owner_waits_for_its_replica_to_change(history, is_colocated):
    clients = Clients()
    if is_colocated:
        clients.cluster.run(3.0)
        configure(clients.cluster, colocated=True)
    clients.ask("SELECT 1", *history)
    worker = clients.start("SELECT 1", "BLPOP urgent jobs 0", node="n2")
    requests_in(clients, 0.1)
    assert requests_in(clients, 1.3) == 2
    clients.ask("SELECT 1", "RPUSH jobs job")
    assert clients.finish(worker, within_s=0.02) == [b"+OK\r\n" + POPPED]
    assert clients.cluster.nodes["n2"].local.store.store.on_change is None


@pytest.mark.parametrize("node", ["n1", "n2", "n3", "n4"])
@pytest.mark.parametrize("after_s", [0, 0.001, 0.002, 0.004, 0.3])
def test_every_node_sees_a_push_whenever_it_comes(node, after_s):
    clients = Clients(size=4)
    worker = clients.start("BLPOP jobs 0", node=node)
    requests_in(clients, after_s)
    clients.ask("RPUSH jobs job", node="n2" if node == "n1" else "n1")
    assert clients.finish(worker, within_s=0.07) == [POPPED]


def test_the_clients_of_other_owners_do_not_race_for_each_element():
    clients = Clients()
    clients.start("BLPOP jobs 0", node="n2")
    first_rid = clients.cluster.next_rid
    for _ in range(200):
        clients.ask("MULTI", "RPUSH jobs job", "LPOP jobs", "EXEC", node="n1")
    assert clients.cluster.next_rid - first_rid < 240
