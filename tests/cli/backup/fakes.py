"""The real client's operations over node cores in virtual time, and data of every type."""

from types import SimpleNamespace

import attrs

from dynacache.cli.backup import export
from dynacache.cli.backup.archive import Archive
from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.restore import Restore
from dynacache.client.io.blocking.client import Client, Operations
from dynacache.client.results import error_of
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.common.wire.metadata import META_EXPIRE_MS
from dynacache.errors import TimedOut, UnavailableError
from dynacache.types import Level
from tests.fake_cluster import FakeCluster


@attrs.define
class Memory:
    """A target in memory."""

    content: dict = attrs.field(factory=dict)

    def directories(self):
        return sorted({directory for directory, _ in self.content})

    def files(self, directory):
        return [name for parent, name in self.content if parent == directory]

    def get(self, directory, name, limit_bytes):
        found = self.content.get((directory, name))
        return found and found[:limit_bytes]

    def put(self, directory, name, content):
        self.content[directory, name] = content

    def delete(self, directory, name):
        del self.content[directory, name]


class VirtualClient(Client):
    """Sends each call to the node that it names, or else to ``via``."""

    # It has no connections, so plain requests become calls too.
    _send_get = Operations._send_get
    _send_set = Operations._send_set
    _plain_client = Operations._plain_client

    def __init__(self, size=3, **options):
        super().__init__("n1:1", lazy=True)
        self.fake, self.via = FakeCluster(size, **options), "n1"
        self.fake.run(0.5)

    @property
    def node(self):
        return self.fake.nodes[self.via]

    @property
    def pool(self):
        def endpoint(name):
            return Endpoint((name, 1))

        def owners_of(partition):
            return [(endpoint(name), name in self.fake.nodes) for name in self.node.members.placement.owners(partition)]

        def nodes():
            return [endpoint(name) for name in self.fake.nodes]

        pool = self._pool
        shared = {name: getattr(pool, name) for name in ("router", "group", "group_reads", "bulk")}
        return SimpleNamespace(owners_of=owners_of, nodes=nodes, **shared)

    def run(self, calls):
        fake, rids = self.fake, {}
        for name in sorted({self._node_of(call) for call in calls} & fake.nodes.keys()):
            asked = [call for call in calls if self._node_of(call) == name]
            rids.update((call, fake.next_rid + index) for index, call in enumerate(asked))
            fake.ask_many(name, [[call.message[0], *call.message[2:]] for call in asked], 0.0)
        for _ in range(3_000):
            if all(rid in fake.replies for rid in rids.values()):
                break
            fake.run(0.002)
        for call in calls:
            call.reply = fake.replies.pop(rids.get(call), [None])[0]
            silence = TimedOut("no answer") if call in rids else UnavailableError("connection refused")
            call.error = silence if call.reply is None else error_of(call.reply)

    def _node_of(self, call):
        return self.via if call.address is None else call.address[0]

    def expiry_ms(self, key, namespace=""):
        call = self.namespace(namespace).requests.fetch(key, level="all")
        self.run([call])
        return call.reply[4][META_EXPIRE_MS]

    def back_up(self, level=Level.STRICT_QUORUM, exclude=()):
        archive = Archive(Memory())
        return archive, *export.create(Cluster(self, patience_s=0), archive, level, lambda *_: None, exclude)

    def restore(self, backup, **options):
        self.job = job = Restore(Cluster(self, patience_s=0), *backup, **options)
        job.check()
        loader = job.prepare()
        job.load(loader, lambda _: None)
        return dict(loader.outcomes)


def fill(cache):
    """Write keys of every type. `contents` then returns `CONTENTS`."""
    cache.set("text", "grüße")
    cache.set("json", {"a": [1, 2.5, None]}, tags=["red", "blue"])
    cache.set(b"\x00\xffbinary", b"\x00\x01")
    cache.set("{user:7}:cart", b"", ttl=9 * 365 * 86_400)
    for by in (3, 4):
        cache.increment("counter", by)
    cache.hash("hash").set("name", "Ada")
    cache.hash("hash").increment("visits", 5)
    cache.set_of("set").add("a", b"b", 3)
    cache.sorted_set("scores").add("x", 1.5)
    cache.sorted_set("scores").add("y", float("-inf"))
    cache.sorted_set("scores").increment("x", 2)
    cache.list("list").push_right(*range(300))
    cache.list("list").push_left("first")
    cache.bitmap("bits").set(7)
    cache.bitmap("bits").set(2**40)
    cache.hyperloglog("visitors").add(*range(50))
    cache.namespace("plain").set("text", "no settings")
    sessions = cache.namespace("sessions")
    sessions.configure({"default_ttl_ms": 9 * 365 * 86_400_000, "replication_factor": 2})
    sessions.set("text", "a session")


def contents(cache):
    return {
        "values": [cache.get(key, level="all") for key in ("text", "json", b"\x00\xffbinary", "{user:7}:cart")],
        "tags": sorted(cache.fetch("json", level="all").tags),
        "counter": cache.get("counter", level="all"),
        "hash": cache.hash("hash").get_all(level="all"),
        "set": cache.set_of("set").members(level="all"),
        "scores": cache.sorted_set("scores").scores(["x", "y"], level="all"),
        "list": cache.list("list").range(level="all"),
        "bits": list(cache.bitmap("bits").positions(level="all")),
        "visitors": cache.hyperloglog("visitors").count(level="all"),
        "namespaces": [cache.namespace(name).get("text", level="all") for name in ("plain", "sessions")],
        "factor": cache.namespace("sessions").settings()["settings"]["replication_factor"],
    }


KEY_COUNT = 13
CONTENTS = {
    "values": ["grüße", {"a": [1, 2.5, None]}, b"\x00\x01", b""],
    "tags": [b"blue", b"red"],
    "counter": 7,
    "hash": {"name": "Ada", "visits": 5},
    "set": {"a", b"b", 3},
    "scores": {"x": 3.5, "y": float("-inf")},
    "list": ["first", *range(300)],
    "bits": [7, 2**40],
    "visitors": 50,
    "namespaces": ["no settings", "a session"],
    "factor": 2,
}
