"""During bootstrap, other starting nodes are answered, clients get ``NotReady``, and other links are closed."""

from typing import Any

from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import BIRTH, ERROR, GET, WRITE
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.errors import NotReady
from dynacache.types import Role
from sim.scenario.draws import Draws
from sim.world.before_bootstrap import answer_before_bootstrap
from sim.world.connections import Connection, Connections
from sim.world.heap import Heap
from sim.world.network import End, Network


class Kept(Network):
    """A network that keeps what is sent."""

    sent: list[list[Any]]

    def send(self, end: End, data: bytes | None) -> None:
        self.sent.append([] if data is None else FrameReader().feed(data))


def test_each_kind_of_connection_is_answered_during_bootstrap() -> None:
    heap = Heap()
    network = Kept(heap, Draws(1), 0.001, 0.001)
    network.sent = []
    connections = Connections(heap, network, 1000, lambda: None)
    host: Any = None
    for number, role in ((1, Role.CLIENT), (2, Role.PEER), (3, Role.PEER)):
        end = End(host, Draws(1).stream("x"), open=False)
        connections.by_number[number] = Connection(number, end, None, False, None, FrameReader(), role=role)
    bootstrap = Bootstrap(node_id="n1", incarnation=1, host="n1", port=1, founders=2, seeds=(("n2", 1),))
    received: list[tuple[int, list[Any]]] = [
        (1, [[GET, 7, b"k"]]),
        (2, [[BIRTH, bootstrap._state()]]),
        (3, [[WRITE, 1], [WRITE, 2]]),
        (4, [[GET, 8]]),
    ]
    answer_before_bootstrap(connections, network, bootstrap, 100.0, received)
    refusal, answer = (messages[0] for messages in network.sent)
    assert refusal[:3] == [ERROR, 7, NotReady.code]
    assert answer[0] == BIRTH
    assert sorted(connections.by_number) == [1, 2]
