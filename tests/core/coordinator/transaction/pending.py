"""Sends a request without waiting, and inspects it later."""


def send(cluster, name, message):
    cluster.ask(name, message, 0.0)
    return cluster.next_rid - 1


def answer(cluster, rid):
    for _ in range(1_000):
        if rid in cluster.replies:
            return cluster.replies[rid][0]
        cluster.run(0.05)
    raise AssertionError("no reply")


def is_free(cluster):
    cluster.run(0.6)
    return not any(node.local.key_locks.is_active or node.key_order.queued_bytes for node in cluster.nodes.values())
