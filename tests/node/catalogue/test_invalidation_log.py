"""A node reports every invalidation since a position, or says that it cannot."""

import pytest

from dynacache.errors import InvalidRequest
from dynacache.node.catalogue.invalidation_log import LIMIT_ENTRIES, InvalidationLog
from dynacache.wire.marker_names import TAG


def test_a_position_lies_before_every_unfinished_invalidation():
    log = InvalidationLog()
    log.finish(log.begin(TAG, b"", b"earlier"))
    running = log.begin(TAG, b"", b"running")
    position = log.report([[b""], None])["position"]
    log.finish(running)
    log.begin(TAG, b"other", b"elsewhere")
    log.begin(TAG, b"", b"later")
    assert log.report([[b""], position])["invalidations"] == [[TAG, b"", b"later"], [TAG, b"", b"running"]]


def test_a_forgotten_or_future_position_has_no_answer():
    log = InvalidationLog()
    for _ in range(LIMIT_ENTRIES + 1):
        log.finish(log.begin(TAG, b"", b"tag"))
    assert [log.report([[], since])["invalidations"] for since in (0, 1, LIMIT_ENTRIES + 2)] == [None, [], None]


@pytest.mark.parametrize("argument", [None, [], [b"", 0], [[[]], 0], [[b""], "0"]])
def test_a_bad_argument_is_refused(argument):
    with pytest.raises(InvalidRequest, match="invalidations: got"):
        InvalidationLog().report(argument)
