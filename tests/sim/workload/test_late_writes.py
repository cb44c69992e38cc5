import pytest

from dynacache.common.wire.requests import REQUESTS
from sim.runner.run import run
from sim.workload.late_writes import NATIVE, NOT_SENT, REDIS


def test_every_write_of_the_request_table_is_sent_or_has_a_reason_not_to_be():
    sent = {request_for(b"key")[0] for request_for in NATIVE.values()}
    assert {kind for kind, row in REQUESTS.items() if row.writes} - sent == NOT_SENT.keys()


@pytest.mark.slow
def test_a_run_checks_every_write_by_every_path_in_both_stalls():
    result = run(1, late_writes=True)
    assert (result.verdict, result.violations) == ("held", ())
    checked = {write: result.coverage.get(f"late {write}") for write in (*NATIVE, *REDIS)}
    assert checked == dict.fromkeys(NATIVE, 4) | dict.fromkeys(REDIS, 2)
