"""The packed queue of hints to offer."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.repair.hints.offer_queue import OfferQueue


@pytest.mark.slow
@given(st.lists(st.none() | st.tuples(st.floats(allow_nan=False), st.text(), st.binary())))
def test_it_equals_a_list(steps):
    queue, model = OfferQueue(), []
    for step in steps:
        if step is not None:
            queue.append(*step)
            model.append(step)
        elif model:
            assert queue.popleft() == model.pop(0)
        assert queue.count == len(model)
