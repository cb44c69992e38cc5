"""A transaction on several keys is refused like a single write when most of its owners are lost. It used to raise."""

import pytest

from tests.sim.split import five_nodes


@pytest.mark.slow
def test_a_strict_batch_is_refused():
    with five_nodes(keys=0) as split:
        split.reserve(1, "{{{}}}:a".format)
        key = split.key()
        split.begin()

        def write_both():
            with split.near.atomic(level="strict_quorum") as batch:
                batch.set(key, 1)
                batch.set(key + "b", 2)

        split.refusal(write_both)
