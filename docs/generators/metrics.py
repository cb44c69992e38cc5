"""The metrics of a node, with the help that ``/metrics`` gives for each."""

from collections.abc import Iterator

from docs.generators.text import table
from dynacache.core.observability.exposition import DEFINITIONS


def metrics() -> Iterator[str]:
    """Yield the table of metrics in alphabetical order."""
    rows = [[f"`{name}`", ", ".join(each.labels), each.help] for name, each in sorted(DEFINITIONS.items())]
    yield from table(["Metric", "Labels", "Meaning"], rows)


LISTS = {"metrics": metrics}
