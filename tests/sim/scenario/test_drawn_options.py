"""Drawn options: every seed gives a configuration that nodes accept; what is fixed is fixed and moves nothing else."""

import attrs
import pytest

from dynacache.core.storage.engine import Engine
from sim.faults.draw import node_names
from sim.runner.run import draw_scenario
from sim.scenario.drawn_options import draw
from sim.scenario.draws import Draws
from sim.scenario.node_config import config
from sim.scenario.placement import placement_of
from sim.workload.single_faults import KINDS


def test_every_seed_gives_options_that_nodes_accept() -> None:
    seen_nodes = set()
    for seed in range(200):
        options = draw(seed)
        seen_nodes.add(options.nodes)
        assert 3 <= options.nodes <= 9
        assert 1 <= options.replication_factor <= options.nodes
        storage = config(options).storage
        if seed < 40:
            Engine(storage, options.partition_count, Draws(seed).random("engine"))
    assert seen_nodes == {3, 4, 5, 6, 7, 9}


def test_a_fixed_option_changes_no_other() -> None:
    drawn = attrs.asdict(draw(17))
    fixed = attrs.asdict(draw(17, nodes=9))
    assert fixed.pop("nodes") == 9
    drawn.pop("nodes")
    assert fixed == drawn


def test_the_replication_factor_follows_the_nodes() -> None:
    assert draw(1, nodes=3, replication_factor=5).replication_factor == 3


def test_an_unknown_option_is_refused() -> None:
    with pytest.raises(TypeError, match="unheard_of"):
        draw(1, unheard_of=1)


def test_some_seeds_have_local_reads_and_keep_their_owners_workload_and_faults() -> None:
    local = [each for each in map(draw, range(1, 41)) if each.local_reads]
    assert 5 <= len(local) <= 20
    assert any(each.zone_per_node for each in local)
    for options in local:
        without = attrs.evolve(options, local_reads=False, zone_per_node=False)
        owners = [placement_of(each, node_names(each)).owners_by_partition for each in (options, without)]
        assert owners[0] == owners[1]
    on, off = (draw_scenario(1, production=True, local_reads=each) for each in (True, False))
    assert attrs.evolve(on, options=attrs.evolve(on.options, local_reads=False, zone_per_node=False)) == off


def test_an_absence_is_long_and_quiet() -> None:
    absences = [options for options in map(draw, range(300)) if options.duration_s == 100.0]
    assert 3 <= len(absences) <= 30
    for options in absences:
        assert set(options.fault_kinds) == {"crash", "stop", "join", "memory"}
        assert (options.loss_rate, options.duplicate_rate, options.reorder_rate) == (0.0, 0.0, 0.0)


def test_only_evicting_stores_are_overfilled() -> None:
    full = [options for options in map(draw, range(300)) if options.keys == 200 or options.churn_keys_per_s]
    assert full
    for options in full:
        assert options.storage_limit_bytes == 160_000
        assert options.eviction != "noeviction"
    assert {options.eviction for options in full} >= {"s3fifo", "lru"}


def test_settings_are_wide_only_where_some_change() -> None:
    drawn = list(map(draw, range(400)))
    wide = [each for each in drawn if each.last_write_wins or each.compressing or each.unnamed_share]
    assert 30 <= len(wide) <= 90
    assert all(each.configure_share for each in wide)
    assert all(any(getattr(each, name) for each in wide) for name in ("last_write_wins", "compressing"))
    assert {each.unnamed_share for each in wide} == {0.0, 0.3, 0.6}
    assert {(each.looked_at_one_in, each.hot_keys_limit) for each in drawn} >= {(16, 256), (1, 2), (1, 5)}


def test_every_fifth_seed_has_single_faults_and_thirty_seeds_have_every_kind() -> None:
    drawn = [draw(seed) for seed in range(1, 31)]
    assert [each.seed for each in drawn if each.single_faults] == [5, 10, 15, 20, 25, 30]
    assert [each.single_faults[0] for each in drawn if each.single_faults] == list(KINDS)
    assert not any(each.fault_kinds for each in drawn if each.single_faults)
