"""The messages to systemd, and the state of a machine with workers."""

import errno
import os
import socket
import sys

import pytest
import trio
import trio.testing

from dynacache.config import Config, PersistenceConfig
from dynacache.errors import DataDirectoryRefused
from dynacache.server.disk import Disk
from dynacache.server.systemd import MESSAGE_LIMIT_BYTES, Phase, Reporter, State, notification_socket
from dynacache.server.workers.states import WorkerStates

SERVING = State(Phase.STARTED, "serving")


def test_a_state_is_sent_once_and_again_after_a_failure(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    name = f"dynacache-test-{os.getpid()}"
    is_abstract = sys.platform == "linux"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}" if is_abstract else name)
    with notification_socket() as send, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        reporter = Reporter(send, lambda: SERVING, lambda _: None)
        reporter.update()
        receiver.bind(f"\0{name}" if is_abstract else name)
        receiver.setblocking(False)
        reporter.update()
        reporter.update()
        assert receiver.recv(100) == b"READY=1\nSTATUS=serving"
        with pytest.raises(BlockingIOError):
            receiver.recv(100)


@pytest.mark.parametrize("name", ["missing", "x" * 200])
def test_an_unusable_socket_is_logged_once(tmp_path, monkeypatch, name):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / name))
    notes = []
    with notification_socket() as send:
        reporter = Reporter(send, lambda: SERVING, notes.append)
        reporter.update()
        reporter.update()
    assert [note.event for note in notes] == ["systemd.unreachable"]


def test_a_text_cannot_add_an_assignment_or_outgrow_a_message():
    message = State(Phase.STARTING, "a\nREADY=1\udcff" + "\N{SNOWMAN}" * 5000).encode()
    assert [line.partition(b"=")[0] for line in message.splitlines()] == [b"EXTEND_TIMEOUT_USEC", b"STATUS"]
    assert len(message) <= MESSAGE_LIMIT_BYTES


async def test_a_machine_has_started_when_all_its_workers_have():
    states = WorkerStates(["w0", "w1"])

    async def report(name, state):
        ours, theirs = socket.socketpair(type=socket.SOCK_DGRAM)
        with ours, theirs:
            theirs.send(state.encode())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(states.follow, name, ours)
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()
        return states.combined()

    waiting = State(Phase.STARTED, "waiting")
    assert await report("w0", waiting) == (Phase.STARTING, "0 of 2 workers serving; w1: starting")
    assert await report("w1", SERVING) == (Phase.STARTED, "1 of 2 workers serving; w0: waiting")
    assert await report("w0", SERVING) == (Phase.STARTED, "2 of 2 workers serving")
    states.exited("w1", -9)
    assert states.combined() == (Phase.STARTING, "1 of 2 workers serving; w1: exited with code -9")
    states.exited("w1", 0)
    assert states.combined() == (Phase.STARTED, "1 of 1 workers serving")


@pytest.mark.parametrize("exists", [False, True])
def test_a_read_only_data_directory_names_the_units_setting(tmp_path, monkeypatch, exists):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(os, "mkdir", refuse)
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result([0] * 8 + [os.ST_RDONLY, 0]))
    config = Config(persistence=PersistenceConfig(str(tmp_path if exists else tmp_path / "new")))
    with pytest.raises(DataDirectoryRefused, match=r"read-only.*ReadWritePaths="):
        Disk(config, lambda _: None)
