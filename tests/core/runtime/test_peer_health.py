"""The states of a peer, and what moves it between them."""

import pytest

from dynacache.core.runtime.peer_health import PeerHealth, PeerState

STEPS = {
    "open": lambda health: health.set_reachable(True),
    "close": lambda health: health.set_reachable(False),
    "slow": lambda health: health.set_slow(True),
    "prompt": lambda health: health.set_slow(False),
    "half_second": lambda health: [health.missed_round() for _ in range(5)],
    "timeout": PeerHealth.timed_out,
    "answer": PeerHealth.answered,
    "handover": PeerHealth.handed_back,
}


@pytest.mark.parametrize(
    ("steps", "state", "is_passed_over"),
    [
        ("timeout " * 20, PeerState.HEALTHY, False),
        ("half_second answer half_second", PeerState.HEALTHY, False),
        ("slow timeout answer", PeerState.SLOW, False),
        ("slow prompt", PeerState.HEALTHY, False),
        ("timeout half_second half_second", PeerState.SILENT, True),
        ("slow half_second half_second prompt handover", PeerState.SILENT, True),
        ("half_second half_second timeout", PeerState.TIMED_OUT, True),
        ("half_second half_second timeout answer", PeerState.HEALTHY, True),
        ("half_second half_second answer handover", PeerState.HEALTHY, False),
        ("half_second half_second close open", PeerState.SILENT, True),
        ("close answer slow handover", PeerState.UNREACHABLE, True),
        ("close open", PeerState.HEALTHY, True),
    ],
)
def test_transitions(steps, state, is_passed_over):
    announced = []
    health = PeerHealth(lambda: announced.append((health.state, health.is_passed_over)))
    for step in ["open", *steps.split()]:
        STEPS[step](health)
        assert announced[-1] == (health.state, health.is_passed_over), "every change invalidates the routes"
    assert announced[-1] == (state, is_passed_over)
