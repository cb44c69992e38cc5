"""What the demo commands print about a cluster that is up."""

import os
from collections.abc import Sequence

import attrs

from dynacache.cli.demo.cluster import DemoCluster, names_of
from dynacache.cli.demo.node import HOST, DemoNode
from dynacache.cli.output import Result, Table, format_cell


def describe(nodes: Sequence[DemoNode]) -> Result:
    """List the state and the addresses of some nodes."""
    records = [
        {
            "node": node.name,
            "state": node.state(),
            "address": node.address,
            "http": _dashboard(node),
            "redis": f"redis://{HOST}:{node.redis_port}",
            "pid": node.pid(),
        }
        for node in nodes
    ]
    columns = ("node", "state", "address", "HTTP and dashboard", "Redis", "pid")
    rows = tuple(tuple(map(format_cell, record.values())) for record in records)
    table = Table("", columns, rows)
    narrow_rows = tuple((*row[:4], node.redis_port, row[5]) for node, row in zip(nodes, rows, strict=True))
    narrow = Table("", (*columns[:4], "Redis port", "pid"), narrow_rows)
    return Result({"nodes": records}, tables=(attrs.evolve(table, narrow=(narrow,)),))


def describe_cluster(cluster: DemoCluster) -> Result:
    """List all nodes, and the load and the network partition if there are any."""
    listed = describe(cluster.nodes)
    load_pid = cluster.load.pid()
    notes = (f"A light load is running, as process {load_pid}.",) if load_pid else ()
    sides = [[node.name for node in side] for side in cluster.sides]
    record = {**listed.record, "load_pid": load_pid, "sides": sides}
    return attrs.evolve(listed, record=record, notes=(*notes, *_side_notes(cluster)))


def describe_partition(cluster: DemoCluster) -> Result:
    """List the sides, and say how clients behave."""
    clients = (
        "Commands, Redis clients and HTTP clients stay on their node's side. So does a Python client with its side's"
        " URL. Without demo=true, as in --load, it reaches all sides, and sends each key to one of its owners."
    )
    return Result({}, notes=(*_side_notes(cluster), clients))


def server_advice(cluster: DemoCluster) -> tuple[str, ...]:
    """Say how commands can do without a node that is down, unless they already have all addresses."""
    if not cluster.active_nodes:
        return ()
    if cluster.sides:
        return _side_notes(cluster)
    given = os.environ.get("DYNACACHE_SERVER", "")
    if all(node.address in given for node in cluster.nodes):
        return ()
    return "To let commands use any node that is up:", _export(cluster.nodes)


def _side_notes(cluster: DemoCluster) -> tuple[str, ...]:
    notes = ["The network is partitioned until `dynacache demo heal`."] if cluster.sides else []
    for number, side in enumerate(cluster.sides, 1):
        shown = next((node for node in side if node in cluster.active_nodes), side[0])
        notes += [f"Side {number}: {names_of(side)}, with a dashboard at {_dashboard(shown)}", _export(side)]
        notes.append(f'  dynacache.Client("dynacache://{",".join(node.address for node in side)}?demo=true")')
    return tuple(notes)


def _export(nodes: Sequence[DemoNode]) -> str:
    return f"  export DYNACACHE_SERVER={','.join(node.address for node in nodes)}"


def _dashboard(node: DemoNode) -> str:
    return f"http://{HOST}:{node.http_port}/"


def introduce(cluster: DemoCluster) -> Result:
    """List a new cluster, with some commands to try."""
    listed = describe_cluster(cluster)
    notes = (
        *listed.notes,
        "Try:",
        _export(cluster.nodes),
        "  dynacache set greeting hello",
        *(["  dynacache demo kill n2"] if cluster.count >= 3 else []),
        "  dynacache get greeting",
        "  dynacache demo down",
    )
    return attrs.evolve(listed, notes=notes)
