"""Sessions of a run: one thing at a time, and the token goes from client to client."""

from typing import Any

from sim.options import Options
from sim.recording.history import OperationKind, Outcome
from sim.scenario.drawn_options import draw
from sim.scenario.draws import Draws
from sim.workload.operations import Operation
from sim.workload.operations import draw as draw_workload
from sim.world.world import World


def test_a_session_continues_at_another_client_and_runs_one_operation_at_a_time() -> None:
    world = World(Options(seed=6, clients=2))
    world.begin()
    assert world.advance_until(world.founders_serve, 20.0)
    assert world.advance_until(world.is_linked, 10.0)

    def start(number: int, client: int, kind: OperationKind, **more: Any) -> None:
        given = {"level": 2, "session": 0, **more}
        world.clients[client].start(Operation(number, 0.0, client, kind, b"k", given))

    start(1, 0, OperationKind.SET, value=b"1:")
    start(2, 1, OperationKind.GET)
    assert world.advance_until(world.clients_rest, 10.0, 0.01)
    start(3, 1, OperationKind.GET)
    assert world.advance_until(world.clients_rest, 10.0, 0.01)
    records = {record.number: record for record in world.history}
    assert [records[number].metadata.get("session") for number in (1, 2, 3)] == [0, None, 0]
    assert [records[number].level for number in (1, 2, 3)] == [3, 2, 1]
    assert (records[3].outcome, records[3].result) == (Outcome.OK, b"1:")
    assert records[3].metadata["receipt"]["level"] == 1, "one copy had what the token said"
    assert "session" not in records[1].arguments
    assert world.recorder.coverage["a session went on at another client"] == 1


def test_a_third_of_the_mixed_seeds_has_sessions_and_the_others_are_as_they_were() -> None:
    with_sessions = [seed for seed in range(300) if draw(seed, production=False).sessions]
    assert 75 <= len(with_sessions) <= 125
    options = draw(with_sessions[0], production=False)
    plain = draw_workload(draw(with_sessions[0], sessions=0), Draws(options.seed))
    operations = draw_workload(options, Draws(options.seed))
    assert any("session" in each.arguments for each in operations)
    for each in operations:
        each.arguments.pop("session", None)
    assert operations == plain
