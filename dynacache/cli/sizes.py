"""`dynacache scan --sizes`: the largest keys and the bytes by prefix, in bounded memory."""

import heapq
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import attrs

from dynacache.cli.command import Context
from dynacache.cli.labels import prefix_label
from dynacache.cli.measuring import BATCH_COUNT, Measured, Measurer
from dynacache.cli.members import Report
from dynacache.cli.output import Result, Table, format_key
from dynacache.cli.prefix_rows import Path, chosen_paths, paths_of
from dynacache.cli.progress import progress_bar
from dynacache.common.formatting import format_bytes

PREFIXES_LIMIT: Final = 200_000
"""Beyond this many, the smaller half is forgotten. Their keys still count among all others."""


@attrs.define
class Tally:
    """What the measured keys add up to."""

    below: bytes
    """The prefix that all keys have. They are grouped by what follows it."""
    count: int
    """Rows in each table."""
    key_count: int = 0
    size_bytes: int = 0
    _largest: list[Measured] = attrs.field(factory=list)
    _keys: Counter[Path] = attrs.field(factory=Counter)
    _bytes: Counter[Path] = attrs.field(factory=Counter)

    def add(self, measured: Measured, delimiter: bytes) -> None:
        """Count one key."""
        self.key_count += 1
        self.size_bytes += measured.size_bytes
        keep = heapq.heappush if len(self._largest) < self.count else heapq.heappushpop
        keep(self._largest, measured)
        for path in paths_of(measured.key, self.below, delimiter):
            self._keys[path] += 1
            self._bytes[path] += measured.size_bytes
        if len(self._bytes) > PREFIXES_LIMIT:
            for small, _ in self._bytes.most_common()[PREFIXES_LIMIT // 2 :]:
                del self._bytes[small], self._keys[small]

    def to_json(self) -> dict[str, Any]:
        """Return the totals, and the rows of both tables."""
        prefixes = [(path, self._bytes[path]) for path in chosen_paths(self._bytes, self.count)[: self.count]]
        return {
            "count": self.key_count,
            "bytes": self.size_bytes,
            "prefixes": [{"prefix": path[-1], "count": self._keys[path], "bytes": size} for path, size in prefixes],
            "other": {
                "count": self.key_count - sum(self._keys[path] for path, _ in prefixes),
                "bytes": self.size_bytes - sum(size for _, size in prefixes),
            },
            "largest": [
                {"key": each.key, "type": each.type, "bytes": each.size_bytes}
                for each in sorted(self._largest, reverse=True)
            ],
        }


def sizes_of(context: Context, keys: Iterator[bytes], tally: Tally, *, is_whole: bool) -> Result:
    """Measure the keys of a scan. ``is_whole``: they are all that the namespace has."""
    measurer = Measurer.of(context)
    with progress_bar("measuring", "keys", measurer.expected_count if is_whole else None) as bar:
        while batch := list(islice(keys, BATCH_COUNT)):
            for measured in measurer.measure(batch):
                tally.add(measured, measurer.delimiter)
            bar.advance(len(batch))
    record = {**tally.to_json(), "unmeasured": measurer.unmeasured_count}
    if tally.key_count:
        result = Result(record, tables=(_by_prefix(record), _largest(record)))
    else:
        result = Result(record, text="no keys were measured; `dynacache stats` lists the namespaces")
    return measurer.noting_gaps(result)


def _by_prefix(record: Report) -> Table:
    labelled = [(prefix_label(row["prefix"]), row) for row in record["prefixes"]]
    if record["other"]["count"]:
        labelled.append(("(all others)", record["other"]))
    rows = tuple(
        (label, f"{row['count']:,}", format_bytes(row["bytes"]), f"{row['bytes'] / record['bytes']:.1%}")
        for label, row in [*labelled, ("all", record)]
    )
    title = "memory by prefix, for one replica of each key"
    return Table(title, ("prefix", "keys", "size", "share"), rows, right_aligned=(1, 2, 3))


def _largest(record: Report) -> Table:
    rows = tuple(
        (format_key(row["key"]), row["type"].replace("_", " "), format_bytes(row["bytes"])) for row in record["largest"]
    )
    return Table("largest keys", ("key", "type", "size"), rows, right_aligned=(2,))
