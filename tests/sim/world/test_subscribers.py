"""Subscribers receive events, learn how many they lost, and notice a dead node."""

import attrs

from dynacache.core.node.core import Node
from sim.options import Options
from sim.recording.history import OperationKind
from sim.workload.operations import Operation
from sim.world.world import World

SUBSCRIBE = Operation(900_000, 0.0, 0, OperationKind.SUBSCRIBE, b"", {"prefix": b"k", "changes": 15, "level": 1})


def begun(lasts_s: float = 0.0, **options: float) -> World:
    world = World(Options(subscribers=1, clients=1, **options))  # type: ignore[arg-type]
    world.begin()
    assert world.advance_until(world.founders_serve, 60.0)
    world.advance(2.0)
    subscribe = attrs.evolve(SUBSCRIBE, arguments=SUBSCRIBE.arguments | {"lasts_s": lasts_s})
    world.begin_safety([subscribe, *sets(1.0, 12)], [])
    return world


def nodes_of(world: World) -> list[Node]:
    return [machine.node for machine in world.machines.values() if machine.node is not None]


def sets(at_s: float, count: int) -> list[Operation]:
    return [
        Operation(number, at_s + number / 100, 0, OperationKind.SET, b"k%d" % number, {"level": 2, "value": b"v"})
        for number in range(count)
    ]


def test_each_set_is_heard_of_once() -> None:
    world = begun()
    world.advance(8.0)
    events = [each for each in world.recorder.notifications if each.kind == "event"]
    assert sorted(each.key for each in events) == sorted(b"k%d" % number for number in range(12))
    assert {each.kind for each in world.recorder.notifications} == {"subscribed", "event", "quiet"}
    assert world.subscribers[0].is_quiet(["n1", "n2", "n3"], 0.0)
    assert not world.subscribers[0].is_quiet(["n1"], world.heap.now_s)
    assert len(world.recorder.happenings) == 12 + 3, "each node also tells that it has a subscriber now"


def test_a_slow_subscriber_learns_how_many_events_it_lost() -> None:
    world = begun(subscriber_pause_s=3.0, event_queue_limit=2)
    world.advance(8.0)
    reported = [each for each in world.recorder.notifications if each.kind in ("event", "lost")]
    assert sum(each.count or 1 for each in reported) == 12
    assert any(each.kind == "lost" for each in reported)


def test_a_closing_subscriber_frees_its_slots_and_resubscribes() -> None:
    world = begun(lasts_s=1.0)
    listening = [node.sampling.key_events for node in nodes_of(world)]
    world.advance(0.9)
    assert [len(each) for each in listening] == [1, 1, 1]
    world.advance(0.5)
    assert [len(each) for each in listening] == [0, 0, 0]
    world.advance(2.0)
    assert [len(each) for each in listening] == [1, 1, 1]
    world.end_faults()
    world.advance(5.0)
    assert [len(each) for each in listening] == [1, 1, 1], "it stays at the end"
    first, second = world.subscribers[0].subscribed
    assert (first.name, second.name) == ("subscriber0", "subscriber0.1")
    assert first.ended_sequence < second.began_sequence
    assert second.ended_sequence == 0
    closed = {(each.name, each.node_id) for each in world.recorder.notifications if each.kind == "closed"}
    assert closed == {("subscriber0", name) for name in ("n1", "n2", "n3")}


def test_the_restart_of_a_node_is_a_loss_of_unknown_size() -> None:
    world = begun()
    world.advance(4.0)
    world.machines["n2"].crash()
    world.advance(1.0)
    world.machines["n2"].start()
    world.advance(12.0)
    lost = [(each.node_id, each.count) for each in world.recorder.notifications if each.kind == "lost"]
    assert lost == [("n2", None)]
