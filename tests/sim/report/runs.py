"""Recorded clusters for tests, and the data of their pages."""

import json
import re
from contextlib import closing, contextmanager

from sim.cluster import SimulatedCluster
from sim.failure import Failure
from sim.report.page import html_of

MARKUP = '</script><img src=x onerror="document.title=1"><!--$data'
AWKWARD = {
    MARKUP: MARKUP,
    "\x1b[31m\n\u202e": r"\x1b[31m\n\u202e",
    b"\xff\x00": r"\xff\x00",
    "{a}\\": "{a}\\\\",
}
"""Keys and values, and how a report shows them."""


@contextmanager
def recorded(**options):
    with closing(SimulatedCluster.start(1, **options)) as cluster:
        cluster.record()
        yield cluster


def awkward_failure():
    """Each awkward key has a stale read."""
    with recorded() as cluster:
        reader, writer = cluster.client(), cluster.client()
        for key in AWKWARD:
            writer.set(key, key, level="all")
        cluster.partition(["n1", reader], ["n2", "n3", writer])
        cluster.advance(3)
        for key in AWKWARD:
            writer.delete(key)
            assert reader.get(key) == key
        return Failure.of(cluster)


def html(failure):
    return html_of(failure.page(MARKUP, "pytest"))


def data_of(page):
    (data,) = re.findall(r'<script id="data" type="application/json">(.*?)</script>', page, re.DOTALL)
    return json.loads(data)
