"""Five simulated nodes that split into two and three, with a client on each side."""

import socket
from contextlib import closing, contextmanager, suppress
from itertools import count

import dynacache
from sim.cluster import SimulatedCluster

SMALL = ("n1", "n2")
LARGE = ("n3", "n4", "n5")


class Split:
    """``near`` is the client on the small side, and ``far`` the one on the large side."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.near = cluster.client()
        self.far = cluster.client()
        self._numbers = count()
        self._keys = {0: [], 1: [], 2: []}

    def reserve(self, each, name="k{}".format, cache=None):
        """Find keys for `key`. Only a whole cluster can be asked for their owners."""
        while min(map(len, self._keys.values())) < each:
            key = name(next(self._numbers))
            owners = (cache or self.far).owners(key)["owners"]
            self._keys[len(set(owners) & set(SMALL))].append(key)

    def key(self, owners=1):
        """Return an unused key with this many owners on the small side."""
        return self._keys[owners].pop()

    def begin(self, *also_near, settle_s=8):
        self.cluster.partition([*SMALL, self.near, *also_near], [*LARGE, self.far])
        for _ in range(settle_s):
            for cache in (self.near, self.far):
                for pending in [cache.begin.get(f"other{number}") for number in range(10)]:
                    with suppress(dynacache.DynacacheError):
                        pending.result()
            self.cluster.advance(1)

    def heal(self):
        self.cluster.settle()
        self.cluster.advance(10)

    def refusal(self, call):
        """Return the error of a call that must be refused at once."""
        began_s = self.cluster.now_s
        try:
            call()
        except dynacache.NotEnoughReplicas as error:
            refused = error
        else:
            raise AssertionError("the call was not refused")
        assert self.cluster.now_s - began_s < 1
        assert refused.are_owners_lost
        assert str(refused).startswith("most owners of the key are unreachable")
        return refused

    def redis(self, *commands):
        """Send commands to the small side in one piece, and return the lines of their replies."""
        connection = self.near.host.dial(socket.AF_INET, (SMALL[0], 6379))
        self.cluster.advance(0.05)
        arrays = [[str(word).encode() for word in words] for words in (*commands, ["ECHO", "end"])]
        connection.send(
            b"".join(b"*%d\r\n" % len(each) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in each) for each in arrays)
        )
        received = b""
        while not received.endswith(b"$3\r\nend\r\n"):
            self.cluster.advance(0.02)
            with suppress(BlockingIOError):
                received += connection.recv(1 << 20)
        connection.close()
        return received.decode().splitlines()[:-2]


@contextmanager
def five_nodes(keys=2, **options):
    with closing(SimulatedCluster.start(seed=1, nodes=5, redis_per_s=1, **options)) as cluster:
        split = Split(cluster)
        split.reserve(keys)
        yield split
