"""Publishing and listening at the first node of a fake cluster."""

from dynacache.common.wire.messages import EVENTS, LISTEN, NUMBER, PUBLISH, SUBSCRIBED


def ask(cluster, *message):
    reply = cluster.ask("n1", list(message), 0.0)
    return reply and [reply[0], *reply[2:]]


def listen(cluster, number, names=(), patterns=(), head=b""):
    assert ask(cluster, LISTEN, number, head, list(names), list(patterns)) == [SUBSCRIBED, number]


def publish(cluster, channel, payload=b"x"):
    kind, count = ask(cluster, PUBLISH, channel, 1, payload)
    assert kind == NUMBER
    return count


def drain(cluster, number):
    """Return the number of lost messages, and the payloads of the others."""
    taken = lost_count = 0
    payloads = []
    while True:
        _, taken, lost, fields = ask(cluster, EVENTS, number, taken, 0)
        lost_count += lost
        payloads += fields[3::4]
        if not fields:
            return lost_count, payloads
