"""Settings that are drawn: what they are about is in the run, and what came later changes no earlier draw."""

import attrs

from dynacache.common.namespaces.settings import DEFAULTS
from sim.options import Options
from sim.scenario.drawn_settings import change_of, first_of
from sim.scenario.draws import Draws

WIDE = Options(last_write_wins=True, unnamed_share=0.3, compressing=True, ttl_share=0.5)


def test_optional_settings_do_not_change_other_draws() -> None:
    draws, plain = Draws(3), Options(ttl_share=0.5)
    new: set[str] = set()
    for number in range(60):
        before, after = (
            change_of(options, "s1", draws.stream("about", number), draws.stream("wide", number))
            for options in (plain, WIDE)
        )
        DEFAULTS.changed(after)
        assert before.items() <= (after | {"default_read_level": before.get("default_read_level")}).items()
        new |= after.keys() - before.keys()
    assert new == {"mode", "default_read_level", "default_write_level", "compression"}


def test_namespaces_begin_with_a_mode_only_where_there_is_one() -> None:
    drawn = [first_of(WIDE, Draws(3).stream("first", number)) for number in range(20)]
    assert {"mode": "last_write_wins"} in drawn
    assert {} in drawn
    assert first_of(attrs.evolve(WIDE, last_write_wins=False), Draws(3).stream("first", 0)) == {}
