"""When the circuit breaker opens and closes."""

import pytest

from dynacache.client.routing.health.breaker import EVIDENCE_TTL_S, Breaker, Outage

REFUSING, SILENT = Outage.REFUSING, Outage.SILENT


@pytest.mark.parametrize(
    ("is_final", "probes", "now_s", "expected"),
    [
        pytest.param(True, [REFUSING, REFUSING], 0.01, REFUSING, id="all refuse"),
        pytest.param(True, [REFUSING, SILENT], 1, SILENT, id="one hangs and one refuses"),
        pytest.param(True, [SILENT, SILENT], 0.9, None, id="a tiny timeout during a short pause"),
        pytest.param(True, [SILENT, None], 9, None, id="one may still answer"),
        pytest.param(False, [SILENT, SILENT], 9, None, id="the first call is still waiting"),
    ],
)
def test_opening(is_final, probes, now_s, expected):
    breaker = Breaker(1.0)
    breaker.unanswered(0, is_final=is_final)
    assert breaker.outage(now_s) is None
    breaker.probed(probes, now_s)
    assert breaker.outage(now_s) is expected
    assert breaker.outage(now_s + EVIDENCE_TTL_S + 0.1) is None


def test_an_answer_discards_all_evidence():
    breaker = Breaker(1.0)
    breaker.unanswered(0, is_final=True)
    breaker.probed([SILENT], 5)
    breaker.answered()
    breaker.probed([SILENT], 5)
    assert not breaker.is_suspicious
    breaker.unanswered(5, is_final=True)
    assert (breaker.is_deciding(5), breaker.is_deciding(6), breaker.outage(6)) == (False, True, None)
