"""Settings that nodes held, on made-up evidence."""

import msgpack

from sim.checkers.held_settings import held_between, settings_of
from sim.options import Options
from sim.recording.evidence import CatalogueEvent, Evidence, MachineEvent


def taken(sequence: int, node_id: str, incarnation: int = 1, **settings: object) -> CatalogueEvent:
    return CatalogueEvent(sequence, float(sequence), node_id, incarnation, b"Ns1", sequence, msgpack.packb(settings))


def test_settings_last_until_others_come_or_the_process_ends() -> None:
    catalogue = (
        taken(2, "a", sliding=True),
        taken(5, "a", sliding=False),
        taken(6, "b"),
        taken(9, "a", 2, sliding=True),
    )
    machines = (MachineEvent(7, 7.0, "a", "crashed", 1),)
    spans = settings_of(Evidence(Options(), catalogue=catalogue, machines=machines))[b"s1"]
    assert {(span.node_id, span.begin, span.end) for span in spans} == {
        ("a", 2, 5), ("a", 5, 7), ("b", 6, float("inf")), ("a", 9, float("inf")),
    }  # fmt: skip
    assert held_between(spans, "a", 3.0, 4.0) == [{"sliding": True}]
    assert held_between(spans, "a", 3.0, 6.0) == [{"sliding": True}, {"sliding": False}]
    assert held_between(spans, "a", 6.0, 8.0) == [{"sliding": False}, {}]
    assert held_between(spans, "a", 6.0, 10.0) == [{"sliding": False}, {"sliding": True}, {}]
    assert held_between(spans, "c", 6.0, 10.0) == [{}]
