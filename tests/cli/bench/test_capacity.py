"""The estimates of the capacity benchmark, and the requests that it sends."""

from random import Random

import pytest

from dynacache.cli.bench.capacity.one_node import OneNode, Point
from dynacache.cli.bench.capacity.run import rate_at, scaled_rate
from dynacache.cli.bench.load.http import HttpReader
from dynacache.cli.bench.load.job import Job
from dynacache.types import Level

THREE = [Point(1_000, 0.2), Point(2_000, 0.35), Point(4_000, 0.55), Point(8_000, 0.75)]


def test_a_rate_is_read_between_the_points_or_beyond_the_last_two():
    assert rate_at(THREE, 0.6) == pytest.approx(5_000)
    assert rate_at(THREE[:2], 0.65) == pytest.approx(4_000)
    assert rate_at([Point(100, 0.3), Point(200, 0.2)], 0.6) == pytest.approx(600)
    assert rate_at([Point(100, 0.2999), Point(200, 0.3)], 0.6) == pytest.approx(800)


def test_a_large_cluster_follows_the_curve_of_three_nodes():
    assert scaled_rate(THREE[:2], THREE) == pytest.approx(5_000)
    assert scaled_rate([Point(1_000, 0.3), Point(2_000, 0.42)], THREE) == pytest.approx(3_500)


@pytest.mark.parametrize(
    ("dialect", "read_share", "level", "sixteenths"),
    [
        ("dynacache", 1.0, Level.ONE, 1),
        ("dynacache", 1.0, Level.QUORUM, 3),
        ("dynacache", 0.0, Level.ONE, 3),
        ("redis", 1.0, Level.ONE, 1 + 13 / 16),
        ("http", 1.0, Level.ONE, 1 + 15 / 16),
        ("http", 0.0, Level.ONE, 1 + 3 * 15 / 16),
    ],
)
def test_only_the_requests_that_involve_the_node_are_sent(dialect, read_share, level, sixteenths):
    job = Job(dialect, (("", 0),) * 16, read_share=read_share, read_level=level, key_count=20_000)
    owners = tuple((first, (first + 1) % 16, (first + 2) % 16) for first in range(16))
    _, share = OneNode(job, owners, 28, set()).involving(Random(1))
    assert 16 * share == pytest.approx(sixteenths, rel=0.06)


def test_http_responses_are_read_in_any_pieces():
    data = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\r\n\r\nHTTP/1.1 404 \r\n\r\n"
    data += b"HTTP/1.1 503 \r\ncontent-length: 1\r\n\r\nx"
    reader = HttpReader()
    outcomes = [outcome for at in range(len(data)) for _, outcome in reader.feed(data[at : at + 1])]
    assert outcomes == ["ok", "miss", "failed"]
