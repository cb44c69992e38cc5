"""A node reports every invalidation since a position, or says that it cannot."""

import pytest

from dynacache.common.wire.marker_names import TAG
from dynacache.core.node.catalogue.invalidation_log import LIMIT_ENTRIES, InvalidationLog
from dynacache.core.observability.removals import COVERED_S, REPORTED_LIMIT
from dynacache.errors import InvalidRequest


def test_a_position_lies_before_every_unfinished_invalidation():
    log = InvalidationLog()
    log.finish(log.begin(TAG, b"", b"earlier", 0.0))
    running = log.begin(TAG, b"", b"running", 0.0)
    position = log.report([[b""], None])["position"]
    log.finish(running)
    log.begin(TAG, b"other", b"elsewhere", 0.0)
    log.begin(TAG, b"", b"later", 0.0)
    assert log.report([[b""], position])["invalidations"] == [[TAG, b"", b"later"], [TAG, b"", b"running"]]


def test_a_forgotten_or_future_position_has_no_answer():
    log = InvalidationLog()
    for _ in range(LIMIT_ENTRIES + 1):
        log.finish(log.begin(TAG, b"", b"tag", 0.0))
    assert [log.report([[], since])["invalidations"] for since in (0, 1, LIMIT_ENTRIES + 2)] == [None, [], None]


@pytest.mark.parametrize("argument", [None, [], [b"", 0], [[[]], 0], [[b""], "0"]])
def test_a_bad_argument_is_refused(argument):
    with pytest.raises(InvalidRequest, match="invalidations: got"):
        InvalidationLog().report(argument)


def test_the_most_frequent_invalidations_are_recent_and_few():
    log = InvalidationLog()
    for time_s in (0.0, 20.0, 30.0):
        log.begin(TAG, b"web", b"often", time_s)
    for number in range(2 * REPORTED_LIMIT):
        log.begin(TAG, b"", b"%d" % number, 40.0)
    first, *others = log.most_frequent(COVERED_S + 10)
    assert first == {"scope": "tag", "namespace": "web", "name": b"often", "count": 2, "last_age_s": COVERED_S - 20}
    assert len(others) == REPORTED_LIMIT - 1
