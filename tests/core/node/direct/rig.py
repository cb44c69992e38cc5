"""A fake cluster whose nodes offer their input to the direct write first, as the compiled loop does."""

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.kernel import COLLECTION
from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import CALL, FORWARD, SET
from dynacache.core.admission.pacing import DIRECT_CREDIT
from dynacache.core.coordinator.transaction.missed_writes import content_of
from dynacache.core.events import HTTP_ROUTING, NATIVE_ROUTING, Connected, Effects
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.redis.pins import Pins
from dynacache.types import Role, WriteCondition
from sim.world.loop_call import LoopCall, NoDirectWrites
from tests.core.coordinator.ttl_requests import NUMBERS
from tests.fake_cluster import CLIENT, FakeCluster

POLICIES = {
    "native": lambda: NATIVE_ROUTING,
    "http": lambda: HTTP_ROUTING,
    "redis": lambda: Pins().policy(),
    "redis cluster": lambda: Pins().policy(is_cluster=True),
}


@attrs.define
class Sockets:
    cluster: FakeCluster
    name: str

    def is_ready(self, connection):
        return True

    def send_writes(self, connection, messages):
        effects = Effects()
        effects.sends[connection] = messages
        self.cluster.perform(self.name, effects)

    def send_read(self, connection, message):
        self.send_writes(connection, [message])


@attrs.define(eq=False)
class DirectCluster(FakeCluster):
    is_direct: bool = True
    admits_late: bool = False
    """Requests reach a turn first, as they do on a busy node."""
    logs: dict = attrs.field(factory=dict)
    disk_error: OSError | None = None

    def connect(self, name, protocol, connection=CLIENT):
        self.tell(name, Connected(connection, Role.CLIENT, None, False, None, POLICIES[protocol]()))

    def add_disk(self, name):
        self.logs[name] = core = PersistentNode(self.nodes[name])
        list(core.start(None))
        while core.is_starting:
            self.write_log(name)

    def write_log(self, name):
        self.logs[name].take_batch(self.now_s)
        for effects in self.logs[name].finished(self.now_s, self.disk_error, 0):
            self.perform(name, effects)

    def offer(self, name, connection, messages, covers=None, room=DIRECT_CREDIT):
        """Return the messages that the direct write leaves."""
        call = LoopCall(self.nodes[name], Sockets(self, name))
        now = self.instant(name)
        if connection != CLIENT:
            messages = call.take_from_peer(now, connection, self._links[name, connection][0], messages)
        elif connection not in self.nodes[name].relayed_requests.by_client:
            messages = call.take_writes(now, connection, messages, room, covers)
        call.end()
        return messages

    def _turn(self, name, received, inputs):
        if name not in self.nodes:
            return
        if not self.is_direct:
            self.nodes[name].direct_writes.log = NoDirectWrites()
        has_requests = any(connection == CLIENT or messages[0][0] == FORWARD for connection, messages in received)
        if self.is_direct and received and not (self.admits_late and has_requests):
            ((connection, messages),) = received
            left = self.offer(name, connection, messages)
            received = [(connection, left)] if left else []
            if not received and not self.nodes[name].direct_writes.needs_turn:
                return
        self.perform(name, self.logs.get(name, self.nodes[name]).handle(self.instant(name), received, inputs))
        if name in self.logs and self.logs[name].write_due_s <= self.now_s:
            self.write_log(name)

    def versions(self, keys):
        """Return each node's versions and hints of some stored keys. Timestamps count turns, so they are left out."""
        found = {}
        for name, node in self.nodes.items():
            for key in keys:
                stored = node.engine.peek(partition_of_key(key, node.cluster.partition_shift), key)
                for place, record in (("store", stored), ("hints", node.hints.find(key, node.turn.now_ms))):
                    if record is not None:
                        versions = decode(record).dots.values()
                        found[name, place, key] = sorted(
                            _described(each, record, self.instant(name).wall_ms) for each in versions
                        )
        return found


def _described(version, record, now_ms):
    """The members of a collection have timestamps too."""
    content = repr(content_of(record, now_ms)) if version.kind == COLLECTION else version.payload
    return version.kind, version.flags, version.expire_ms, content


def without_direct_writes(cluster):
    for node in cluster.nodes.values():
        node.direct_writes.log = NoDirectWrites()
    return cluster


def plain(key, value=b"v", ttl_ms=0, operation_id=None):
    return [SET, key, 1, value, 0, 0, ttl_ms, 0, 0, None, operation_id]


def add(key, value=b"v", ttl_ms=0):
    return [SET, key, 1, value, 0, 0, ttl_ms, 0, int(WriteCondition.IF_ABSENT), None, None]


def field(key, name=b"\1field"):
    return [CALL, key, NUMBERS["hash.set"], [[name, 1, b"value"]]]


def replace(key):
    return [SET, key, 1, b"9", 0, 0, 0, 0, int(WriteCondition.IF_PRESENT), None, None]


def key_of(cluster, namespace="", place=0):
    """Return a key of which n1 is the first owner, or a later one."""
    keys = (qualify(namespace, b"k%d" % number) for number in range(99))
    return next(key for key in keys if cluster.owners(key)[place] == "n1")


def is_taken(cluster, *requests, **limits):
    return not cluster.offer("n1", CLIENT, [[kind, 900, *fields] for kind, *fields in requests], **limits)
