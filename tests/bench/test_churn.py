"""The churn benchmark notices wrong reads and missed targets, and runs on real nodes."""

import json
from collections import Counter

import pytest

from dynacache.bench.churn import Period, churn_report
from dynacache.bench.churn_load import Counts, Workload
from dynacache.bench.command import bench
from dynacache.bench.options import BenchOptions
from dynacache.errors import OutOfMemory


class DictCache:
    """A client and its pipeline over a dict. One kind of write can be made to return `result` and change nothing."""

    def __init__(self, broken=None, result=True):
        self.broken, self.result = broken, result
        self.entries, self.results = {}, []

    def __len__(self):
        return len(self.results)

    def pipeline(self, *_, **__):
        return self

    hash = list = push_left = trim = pipeline  # hash fields are stored as keys; lists are never read

    def reply(self, result):
        self.results.append(result)
        return len(self) - 1

    def write(self, kind, entries):
        if kind == self.broken:
            return self.reply(self.result)
        self.entries |= entries
        return self.reply(True)

    def get(self, key):
        return self.reply(self.entries.get(key, [None])[0])

    def set(self, key, value, ttl=None, tags=()):
        return self.write("overwrite" if key in self.entries else "insert", {key: (value, tags)})

    def delete(self, key):
        return self.write("delete", {key: (None, ())})

    def invalidate_tag(self, tag):
        return self.write("invalidate", {key: (None, ()) for key, (_, tags) in self.entries.items() if tag in tags})

    def run(self):
        results, self.results = self.results, []
        return results


def load(cache):
    workload, counts = Workload(cache, 2**18, seed=1), Counts()
    workload.fill(counts)
    for _ in range(80):
        workload.run_batch(counts)
    return counts


@pytest.mark.parametrize("broken", [None, "overwrite", "delete", "invalidate"])
def test_a_dropped_write_shows_as_older_values(broken):
    assert bool(load(DictCache(broken)).older_values) == bool(broken)


def test_a_refused_write_shows_as_an_error():
    counts = load(DictCache("delete", OutOfMemory("full")))
    assert (list(counts.errors), counts.older_values) == (["OutOfMemory"], 0)


@pytest.mark.parametrize(
    ("resident", "counts", "complaint"),
    [
        (110, {"page_hits": 48}, ""),
        (111, {}, "peak resident memory"),
        (100, {"page_hits": 47}, "hit ratio"),
        (100, {"older_values": 1}, "older values"),
        (100, {"errors": Counter(OutOfMemory=1)}, "lack of room"),
    ],
)
def test_a_missed_target_fails_the_run(resident, counts, complaint):
    good = {"page_reads": 100, "page_hits": 50}
    periods = 10 * [Period("", 3, 1.0, 100, Counts(**good))] + [Period("", 3, 1.0, resident, Counts(**good | counts))]
    answer = churn_report(periods, 100, {})
    assert answer.exit_code == bool(complaint)
    assert complaint in answer.error


@pytest.mark.processes
@pytest.mark.slow
def test_short_run_on_real_nodes(capsys):
    bench(options=BenchOptions(churn=True, limit="96MiB", seconds=6), output="json")
    report = json.loads(capsys.readouterr().out)
    periods = report["periods"][1:]
    assert [period["nodes_up"] for period in periods] == [3, 3, 3, 2, 2, 2, 3, 3, 3, 3]
    assert 0 < periods[0]["hit_ratio"] < 0.9, "the nodes are not full"
    assert not {"older value", "OutOfMemory", "ReplicasFull"} & set(report["examples"]), report["examples"]
