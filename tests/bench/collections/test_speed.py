"""Speed of operations: each has its own time and its own bytes, whatever stands between them."""

import attrs
import pytest

from dynacache.bench.collections.requests import Asked
from dynacache.bench.collections.speed import Weight, measure


@attrs.define
class PretendedClient:
    """Takes a second for each batch of writes and a quarter of one for reads, and counts a byte for each request."""

    factor: float = 1.0
    sent_bytes: int = 0
    received_bytes: int = 0
    replicated: int = 0

    def ask(self, key: bytes, requests: list[Asked], writes: bool) -> float:
        self.sent_bytes += len(requests)
        self.received_bytes += 2 * len(requests)
        self.replicated += 3 * len(requests) * writes
        return self.factor * (1.0 if writes else 0.25)

    def replicated_bytes(self, key: bytes) -> int:
        return self.replicated


def test_rates_ratios_and_bytes_are_those_of_each_operation() -> None:
    said: list[str] = []
    figures = measure({"a": PretendedClient(), "b": PretendedClient(0.5)}, (10, 20), 8, 10.0, 2, 1, said.append)
    assert len(figures) == 2 * 11
    by_name = {(each.operation, each.size): each for each in figures}
    assert by_name["add", 10].rates["a"].median == pytest.approx(8)
    assert by_name["contains", 20].rates["a"].median == pytest.approx(32)
    assert by_name["rank", 10].ratios["b"].median == pytest.approx(0.5)
    assert by_name["push", 10].weights["a"] == Weight(1, 2, 3)
    assert by_name["range of 10", 10].weights["b"] == Weight(1, 2, 0)
    assert said
