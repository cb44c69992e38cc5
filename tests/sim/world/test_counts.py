"""The true counts of a node's requests, next to its reports."""

from sim.options import Options
from sim.recording.history import OperationKind
from sim.workload.operations import Operation
from sim.world.world import World


def test_reads_misses_and_requests_are_counted_beside_the_reports_of_a_process() -> None:
    world = World(Options(seed=3, clients=1))
    world.begin()
    assert world.advance_until(world.founders_serve, 30.0)
    assert world.advance_until(world.is_linked, 10.0)
    kinds = [(OperationKind.GET, b"k"), (OperationKind.SET, b"k"), (OperationKind.GET, b"k"), (OperationKind.GET, b"x")]
    for number, (kind, key) in enumerate(kinds):
        world.clients[0].start(Operation(number, 0.0, 0, kind, key, {"level": 2, "value": b"v"}))
        assert world.advance_until(world.clients_rest, 5.0, 0.01)
    world.machines["n2"].crash()
    evidence = world.evidence()
    assert [report.node_id for report in evidence.reports] == ["n2", "n1", "n3"]
    assert sum(report.requests for report in evidence.reports) >= 4
    assert sum(report.reads for report in evidence.reports) == 3
    assert {key: sum(report.read.get(key, 0) for report in evidence.reports) for key in (b"k", b"x")} == {
        b"k": 2,
        b"x": 1,
    }
    missed = [name for report in evidence.reports for name in report.missed]
    assert sorted(missed) == [(b"k", 0), (b"x", 0)]
    assert sum(report.misses["by_reason"]["never_written"] for report in evidence.reports) == 2
    assert (evidence.misses_heard, evidence.reads_unheard) == ({0: 2}, 0)


def test_read_counts_are_halved_with_the_nodes() -> None:
    world = World(Options(seed=3, clients=1))
    world.begin()
    assert world.advance_until(world.founders_serve, 30.0)
    for number in range(8):
        world.clients[0].start(Operation(number, 0.0, 0, OperationKind.GET, b"k", {"level": 1}))
    assert world.advance_until(world.clients_rest, 5.0, 0.01)
    assert sum(report.reads for report in world.evidence().reports) == 8
    world.advance(11.0)
    reports = world.evidence().reports
    assert (sum(report.reads for report in reports), sum(report.read.get(b"k", 0) for report in reports)) == (4, 4)
    assert all(5.0 < report.window_s < 12.0 for report in reports)
