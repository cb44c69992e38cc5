"""How late entries went, from what was seen of their number."""

from dynacache.bench.expiry.live import lateness_of


def test_lateness_is_counted_from_each_entrys_own_expiry() -> None:
    # A thousand entries, one every ten milliseconds from second 100 on.
    assert lateness_of([(100.0, 1_000), (105.0, 500)], 100.0, 10.0, 1_000) == 0.0
    assert lateness_of([(103.0, 1_000), (105.0, 400), (112.0, 0)], 100.0, 10.0, 1_000) == 3.0
    assert lateness_of([(112.5, 10)], 100.0, 10.0, 1_000) == 112.5 - 109.9
