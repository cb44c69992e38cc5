"""The job runner, the queue for working memory that it waits in, and the sliced sort."""

from random import Random

import pytest

from dynacache.common.wire.messages import ERROR
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.jobs import Deadline, Event, Pause, run_at_once
from dynacache.core.runtime.sorting import sorted_in_slices
from dynacache.core.storage.memory.workspace import STALL_S, Use, Workspace
from dynacache.errors import Overloaded, UncertainError
from tests.core.redis.local import Local

CLIENT = 77


@pytest.fixture
def local():
    return Local()


def recording(log, *pauses):
    try:
        for pause in pauses:
            log.append("slice")
            yield pause
        log.append("done")
    finally:
        log.append("closed")


def test_a_job_runs_one_slice_per_turn_and_counts_as_in_flight(local):
    log = []
    local.node.jobs.start(recording(log, Pause(), Pause()))
    assert log == ["slice"]
    local.turn()
    assert log == ["slice", "slice"]
    assert local.node.in_flight.pending
    local.turn()
    assert log == ["slice", "slice", "done", "closed"]
    assert not local.node.in_flight.pending


@pytest.mark.parametrize("is_urgent", [False, True])
def test_only_an_urgent_job_resumes_without_its_memory(local, monkeypatch, is_urgent):
    log = []
    claims = set()
    monkeypatch.setattr(Workspace, "reserve", lambda _, use, size_bytes, connection: claims.add(size_bytes))
    local.node.jobs.start(recording(log, Pause(memory_bytes=5, is_urgent=is_urgent)), use=Use.TRANSACTION)
    local.turn()
    assert claims == {5}
    assert ("done" in log) == is_urgent
    monkeypatch.undo()
    local.turn()
    assert "done" in log


def test_an_overdue_job_is_closed_and_its_client_gets_the_error(local):
    log = []
    pause = Pause(memory_bytes=5, deadline=Deadline(local.now_s + 1, Overloaded, "late"))
    local.node.jobs.start_request(CLIENT, 1, recording(log, pause), use=Use.TRANSACTION)
    local.turn(2)
    assert log == ["slice"], "after a stall, the node first takes what waits in its sockets"
    local.turn(0.2)
    assert log == ["slice", "closed"]
    assert local.node.turn.effects.sends[CLIENT] == [(ERROR, 1, Overloaded.code, "late")]
    assert not local.node.workspace.queue[Use.TRANSACTION]


def test_an_event_resumes_its_job_at_once_and_a_bug_fails_only_the_request(local):
    event = Event()

    def job():
        raise KeyError((yield from event.wait()))

    local.node.turn.raises_bugs = False
    local.node.jobs.start_request(CLIENT, 1, job())
    local.turn()
    event.set("result")
    (reply,) = local.node.turn.effects.sends[CLIENT]
    assert reply[:3] == (ERROR, 1, UncertainError.code)


def test_a_bug_in_scheduling_a_slice_closes_the_job_and_fails_its_request(local, monkeypatch):
    log = []
    local.node.turn.raises_bugs = False
    local.node.jobs.start_request(CLIENT, 1, recording(log, Pause(), Pause()))
    monkeypatch.delattr(InFlight, "add")
    local.turn()
    assert log == ["slice", "slice", "closed"]
    (reply,) = local.node.turn.effects.sends[CLIENT]
    assert reply[:3] == (ERROR, 1, UncertainError.code)


def test_a_command_keeps_its_turn_until_it_stalls_and_blocks_no_listing(local):
    workspace = local.node.workspace
    with workspace.queued(Use.COMMAND, 1) as first, workspace.queued(Use.COMMAND, 2) as second:
        local.turn(STALL_S - 1)
        first.renew()
        local.turn(2)
        assert not second.has_turn()
        with workspace.queued(Use.BUFFERS, 1) as listing:
            assert listing.has_turn()
        local.turn(STALL_S)
        assert second.has_turn()
        assert not first.has_turn()


@pytest.mark.parametrize(("count", "slices"), [(0, []), (4, []), (9, [4, 1, 4, 4, 1])])
def test_the_sliced_sort_is_stable_and_announces_each_later_slice(count, slices):
    items = Random(count).sample(range(100), count)
    announced = []
    steps = sorted_in_slices(iter(items), key=lambda item: item % 3, slice_count=4, pause=announced.append)
    assert run_at_once(steps) == sorted(items, key=lambda item: item % 3)
    assert announced == slices
