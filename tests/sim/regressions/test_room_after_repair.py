"""A full node that gains room by evicting outdated values gets the values that it has missed."""

from sim.directed.script import Script
from sim.runner.run import run_scenario


def test_a_node_with_room_is_not_left_with_ghosts() -> None:
    script = Script.of(
        seed=2,
        value_bytes_maximum=6000,
        storage_limit_bytes=140_000,
        ghost_share=0.25,
        walk_interval_s=5.0,
        hint_target_limit_count=1,
        partition_count=16,
        exchange_interval_s=1.0,
        confirm_s=0.2,
        young_ms=500,
        change_interval_s=0.5,
        hint_settle_s=1.0,
        transfer_patience_s=1.0,
        hints_wait_s=2.0,
    )
    script.part(1, 8, [script.owners()[2]])
    for index in range(120):
        script.set(0.5 + index / 20, key=b"k%d" % index, size=6000)
    result = run_scenario(script.scenario(8))
    assert result.verdict == "held", result.violations
