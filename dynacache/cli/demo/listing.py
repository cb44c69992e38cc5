"""What the demo commands print about a cluster that is up."""

from collections.abc import Sequence

import attrs

from dynacache.cli.demo.cluster import DemoCluster
from dynacache.cli.demo.node import HOST, DemoNode
from dynacache.cli.output import Result, Table, format_cell


def describe(nodes: Sequence[DemoNode]) -> Result:
    """List the state and the addresses of some nodes."""
    records = [
        {
            "node": node.name,
            "state": node.state(),
            "address": node.address,
            "http": f"http://{HOST}:{node.http_port}/",
            "redis": f"redis://{HOST}:{node.redis_port}",
            "pid": node.pid(),
        }
        for node in nodes
    ]
    columns = ("node", "state", "address", "HTTP and dashboard", "Redis", "pid")
    rows = tuple(tuple(map(format_cell, record.values())) for record in records)
    return Result({"nodes": records}, tables=(Table("", columns, rows),))


def describe_cluster(cluster: DemoCluster) -> Result:
    """List all nodes, and the load if there is one."""
    listed = describe(cluster.nodes)
    load_pid = cluster.load.pid()
    notes = (f"A light load is running, as process {load_pid}.",) if load_pid else ()
    return attrs.evolve(listed, record={**listed.record, "load_pid": load_pid}, notes=notes)


def introduce(cluster: DemoCluster) -> Result:
    """List a new cluster, with some commands to try."""
    listed = describe_cluster(cluster)
    notes = (
        *listed.notes,
        "Try:",
        f"  export DYNACACHE_SERVER={','.join(node.address for node in cluster.nodes)}",
        "  dynacache set greeting hello",
        *(["  dynacache demo kill n2"] if cluster.count >= 3 else []),
        "  dynacache get greeting",
        "  dynacache demo down",
    )
    return attrs.evolve(listed, notes=notes)
