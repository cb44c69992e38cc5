"""Actors are created once, and only the youngest of a clock may write."""

import pytest

from dynacache.common.versioning.actors import ACTIVE_ACTORS, FLOOR, INCARNATION_LIMIT, ActorIssuer, active_actor
from dynacache.common.versioning.layout import decode
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest
from tests.core.versioning.builders import put


def test_every_actor_is_new_and_above_the_floor() -> None:
    issuer = ActorIssuer(7)
    assert [issuer.new_actor(7, time, {})[0] for time in (5, 5, 2, 20)] == [5, 6, 7, 20]
    assert issuer.new_actor(7, 1, {FLOOR: 50}) == (50, 7)


@pytest.mark.parametrize("incarnation", [-1, INCARNATION_LIMIT + 1])
def test_an_incarnation_must_fit_64_bits(incarnation: int) -> None:
    with pytest.raises(InvalidRequest, match=str(incarnation)):
        ActorIssuer(incarnation)


@pytest.mark.parametrize("younger", [ACTIVE_ACTORS - 1, ACTIVE_ACTORS])
def test_an_actor_stops_writing_once_enough_others_are_younger(younger: int) -> None:
    issuer = ActorIssuer(7)
    record = put(None, issuer)
    for number in range(younger):
        record = packed.merge(record, packed.wire(put(packed.wire(record), ActorIssuer(100 + number), time=2 + number)))
    is_active = younger < ACTIVE_ACTORS
    assert (active_actor(decode(record).context, issuer.writer) is not None) == is_active
    assert packed.live_dot(put(record, issuer, time=99))[1] == (2 if is_active else 1)


def test_an_actor_from_a_clock_that_ran_ahead_is_not_resumed() -> None:
    issuer = ActorIssuer(7)
    ahead = issuer.new_actor(issuer.writer, 9_000, {})
    issuer.set_back(100)
    current = issuer.new_actor(issuer.writer, 200, {})
    assert active_actor({ahead: 1, current: 1}, issuer.writer) == current
