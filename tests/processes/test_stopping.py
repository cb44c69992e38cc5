"""SIGTERM stops without leaving: what is in flight is finished, peers are told, the place is kept, exit code 0."""

import shutil
import signal
import socket
import subprocess
import sys

import pytest

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import DONE, ERROR, GET, VALUE
from dynacache.errors import NotReady
from tests.messages import set_message
from tests.processes.nodes import HOST, Nodes, free_ports, until

pytestmark = pytest.mark.processes


@pytest.mark.slow
def test_sigterm_finishes_announces_and_keeps_the_place(nodes: Nodes) -> None:
    ports = free_ports(3)
    processes = nodes.found(ports)
    leaver, others = processes[0], processes[1:]
    with leaver.call() as caller:
        requests = [set_message(b"key-%d" % number, b"v" * 100, rid=number, level=2) for number in range(1, 3001)]
        caller.socket.sendall(frame_of_messages(requests))
        first = caller.reply()
        leaver.terminate()
        replies = [first]
        try:
            while True:
                replies.append(caller.reply())
        except (EOFError, ConnectionResetError):
            pass
    assert replies.pop()[:3] == [ERROR, 0, NotReady.code]
    # Every request got its answer: done, or definitely not done.
    assert sorted(reply[1] for reply in replies) == list(range(1, 3001))
    assert {reply[0] for reply in replies} <= {DONE, ERROR}
    assert {reply[2] for reply in replies if reply[0] == ERROR} <= {NotReady.code}
    done = [reply[1] for reply in replies if reply[0] == DONE]
    assert len(done) > 100
    assert leaver.exit_code() == 0
    assert leaver.log("node.ended")[0]["reason"] == "stopped"

    for other in others:
        report = until(other.report, 30, "the others report")
        (place,) = [member for member in report["members"] if member["address"] == f"{HOST}:{leaver.port}"]
        assert (place["state"], place["place"]) == ("left", "normal")
        assert [line for line in other.log("member.changed") if line["stopped"]]
        assert not [line for line in other.log("member.changed") if line["state"] in ("suspect", "dead")]
    with others[0].call() as caller:
        for number in (done[0], done[-1]):
            assert caller.ask(GET, 1, b"key-%d" % number, 2)[:4] == [VALUE, 1, 1, b"v" * 100]

    back = nodes.start(ports[0], "--seed", f"{HOST}:{ports[1]}")
    nodes.agree([back, *others])
    report = until(back.report, 30, "the node reports")
    (place,) = [member for member in report["members"] if member["address"] == f"{HOST}:{back.port}"]
    assert (place["place"], place["partitions"]) == ("normal", 1024)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_single_node_stops(nodes: Nodes, number: signal.Signals) -> None:
    node = nodes.start(free_ports(1)[0], "--founders", "1")
    until(node.report, 30, "the node serves")
    node.popen.send_signal(number)
    assert node.exit_code() == 0


@pytest.mark.slow
def test_a_node_that_waits_for_its_founders_stops(nodes: Nodes) -> None:
    node = nodes.start(free_ports(1)[0], "--founders", "2")
    until(lambda: node.log("node.listening"), 30, "the node listens")
    node.terminate()
    assert node.exit_code() == 0


@pytest.mark.slow
def test_a_whole_cluster_stops(nodes: Nodes) -> None:
    processes = nodes.found(free_ports(3))
    for process in processes:
        process.terminate()
    assert [process.exit_code() for process in processes] == [0, 0, 0]


@pytest.mark.slow
def test_a_stopping_node_takes_no_new_connection(nodes: Nodes) -> None:
    processes = nodes.found(free_ports(2))
    with processes[0].call():
        processes[0].terminate()
        until(lambda: processes[0].log("node.signal"), 30, "the signal came")

        def refused() -> bool:
            try:
                socket.create_connection((HOST, processes[0].port), 1).close()
            except OSError:
                return True
            return False

        until(refused, 15, "a new connection is refused")


@pytest.mark.slow
def test_a_second_signal_ends_at_once(nodes: Nodes) -> None:
    processes = nodes.found(free_ports(2), "--set", "network.stop_timeout_s=60")
    processes[1].kill()
    processes[0].terminate()
    until(lambda: processes[0].log("node.signal"), 30, "the signal came")
    processes[0].terminate()
    assert processes[0].exit_code() == 0


SIGNAL_WHILE_IMPORTING = """
import signal, sys
from dynacache.cli import main
sys.addaudithook(lambda event, about: event == "import" and about[0] == "cyclopts" and signal.raise_signal(15))
sys.exit(main())
"""


@pytest.mark.slow
def test_the_first_process_of_a_container_obeys_sigterm_while_it_starts(missing) -> None:
    as_first = ["unshare", "--pid", "--fork"]
    if not shutil.which("unshare") or subprocess.run([*as_first, "true"]).returncode:
        missing("namespaces", "PID namespaces are refused here")
    ran = subprocess.run([*as_first, sys.executable, "-c", SIGNAL_WHILE_IMPORTING, "serve"], timeout=60)
    assert ran.returncode == 128 + signal.SIGTERM
