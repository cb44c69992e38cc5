"""The fuzzer's targets hold for their seeds and for what Hypothesis makes of them, so CI has a short run of each."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.common.wire import messages as wire
from dynacache.core.events import Effects
from tests.fuzz.data_directory import data_directory
from tests.fuzz.targets import PEER, TARGETS, World, run_one, seeds


@pytest.mark.parametrize("seed", seeds(), ids=lambda seed: seed[:64].hex())
def test_seeds(seed: bytes) -> None:
    run_one(seed)


def test_every_target_has_a_seed() -> None:
    assert {seed[0] % len(TARGETS) for seed in seeds()} == set(range(len(TARGETS)))


@pytest.mark.slow
@pytest.mark.parametrize("target", range(len(TARGETS)), ids=[target.__name__ for target in TARGETS])
@settings(max_examples=60)
@given(st.binary(max_size=300))
def test_any_bytes(target: int, data: bytes) -> None:
    run_one(bytes((target,)) + data)


def test_a_node_that_would_not_serve_is_noticed(monkeypatch) -> None:
    here = World()
    here.still_serves()
    monkeypatch.setattr(type(here.node), "handle", lambda *_: Effects())
    with pytest.raises(AssertionError):
        here.still_serves()


FOUND: list[list[object]] = [
    # A map where a reply was expected: looking up its request id raised KeyError.
    [wire.FORWARD_REPLY, 1, [{}]],
]


@pytest.mark.parametrize("message", FOUND)
def test_messages_that_once_raised(message: list[object]) -> None:
    here = World()
    here.handle([(PEER, [message])])
    here.still_serves()


def test_a_data_directory_whose_table_names_the_node_at_another_address_is_loaded() -> None:
    rows = (
        "92cf018bcfe6eea200019193a46e6f6465c407636c757374657294a26e3194c410e25a6ae08c7530b40f0886036243595e10039192a26e31"
        "6494c410e25a6ae08c7530b40f0886036243595e1003919aa26e31640103a001a26e3201640003"
    )
    data_directory(b"\2" + bytes.fromhex(rows))
