"""Makes a node of a ``FakeCluster`` miss writes."""

from tests.fake_cluster import FakeCluster


def isolate(cluster: FakeCluster, name: str) -> None:
    for other in cluster.nodes.keys() - {name}:
        cluster.cut_link(name, other)


def drop_hints(cluster: FakeCluster) -> None:
    for node in cluster.nodes.values():
        for target, key, _ in list(node.hints.items()):
            node.hints.remove(target, key)
