"""Partition the demo cluster, and heal it. `dynacache.client.io.demo_sides` says how the processes obey."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from dynacache.cli.demo.cluster import DemoCluster, names_of
from dynacache.cli.demo.node import DemoNode
from dynacache.cli.harness.processes import wait_until
from dynacache.client.io.demo_sides import write_sides
from dynacache.errors import InvalidOption

_TIMEOUT_S: Final = 60.0
_INTERVAL_S: Final = 0.25

_Report = Mapping[str, Any]


def parse_sides(cluster: DemoCluster, lists: Sequence[str]) -> list[list[DemoNode]]:
    """Return a side for each list of names, and one for the nodes in no list. Raises InvalidOption."""
    joined = re.sub(r"[\s/]*,[\s/]*", ",", "/".join(lists))  # the shell splits `n1, n2` in two
    sides = [cluster.named([names]) for names in re.split(r"[/|]", joined) if names.strip()]
    named = [node for side in sides for node in side]
    if repeated := [node for node in cluster.nodes if named.count(node) > 1]:
        raise InvalidOption(f"SIDES: got {names_of(repeated)} on several sides, expected each node on one")
    if rest := [node for node in cluster.nodes if node not in named]:
        sides.append(rest)
    if len(sides) < 2:
        example = "as in `demo partition n1`" if cluster.count > 1 else "so first run `dynacache demo add`"
        raise InvalidOption(f"SIDES: expected nodes on at least two sides, {example}")
    return sides


def split(cluster: DemoCluster, sides: Sequence[Sequence[DemoNode]]) -> None:
    """Partition the cluster, and wait until the nodes have links to their own side alone. Raises StartFailed."""
    write_sides(cluster.folder, [[node.port for node in side] for side in sides])

    def is_split() -> bool:
        views = _views(_reports(cluster))
        return all(row["linked"] == (peer in cluster.side_of(node)) for node, peer, row in views)

    wait_until(is_split, "the partition is set, but not every node obeyed it", _TIMEOUT_S, _INTERVAL_S)


def rejoin(cluster: DemoCluster) -> None:
    """End the partition, and wait until the nodes have reconnected and delivered their hints. Raises StartFailed."""
    write_sides(cluster.folder, [])

    def is_healed() -> bool:
        reports = _reports(cluster)
        if not all(reports.get(node, {}).get("ready") for node in cluster.active_nodes):
            return False
        return all(row["linked"] and row["state"] == "alive" and not row["hints"] for _, _, row in _views(reports))

    wait_until(is_healed, "the partition has ended, but the nodes did not catch up", _TIMEOUT_S, _INTERVAL_S)


def _reports(cluster: DemoCluster) -> dict[DemoNode, _Report]:
    """Return the status of the nodes that answer. One that still waits for a seed does not."""
    return {node: report for node in cluster.active_nodes if (report := node.report("status"))}


def _views(reports: Mapping[DemoNode, _Report]) -> Iterator[tuple[DemoNode, DemoNode, _Report]]:
    """Yield each pair of these nodes, with what the first reports about the second."""
    for node, report in reports.items():
        rows = {row["node"]: row for row in report["members"]}
        yield from ((node, peer, rows[peer.name]) for peer in reports if peer != node and peer.name in rows)
