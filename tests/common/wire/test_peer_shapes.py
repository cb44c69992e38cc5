"""The checks on arrival stay as they were released. A stricter one would disconnect an older node."""

from types import NoneType

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.peer_shapes import shape_of
from dynacache.common.wire.peers import PEERS

HEAD = (int, int)
REQUEST = (int, int, int)
RELEASED = {
    kinds.WRITE: (6, (*REQUEST, int, (NoneType, str), list, object, object, int, int, list, list, list)),
    kinds.WRITE_ACK: (2, (*HEAD, (NoneType, list), list)),
    kinds.READ: (5, (*REQUEST, int, list)),
    kinds.READ_REPLY: (3, (*HEAD, list, int)),
    kinds.FORWARD: (4, (int, int, int, list, int)),
    kinds.FORWARD_REPLY: (2, (int, list, list)),
    kinds.STALE_TABLE: (3, HEAD),
    kinds.TABLE: (2, (int, object, int, int, bool)),
    kinds.TABLE_DIGEST: (1, (int,)),
    kinds.LAG: (1, (int,)),
    kinds.LAG_REPLY: (2, (int, bool, int)),
    kinds.STANDBY: (2, (int, bool)),
    kinds.STANDBY_ACK: (1, (int,)),
    kinds.MUTED: (3, (list, list, int)),
    kinds.CLUSTER_PORT: (3, (int, str, int)),
    kinds.REDIS_PORT: (3, (int, str, int)),
    kinds.CLOCK: (1, (int,)),
    kinds.CLOCKED: (2, (int, int)),
    kinds.HOLDS: (3, (*HEAD, str)),
    kinds.SCRIPTS: (4, HEAD),
    kinds.CATALOGUE: (6, (*HEAD, object, object, object, list)),
    kinds.CATALOGUE_PULL: (5, HEAD),
    kinds.PAXOS: (7, HEAD),
    kinds.PAXOS_STATUS: (3, (int, int, (NoneType, list))),
    **dict.fromkeys((kinds.MEMBERSHIP, kinds.BIRTH), (1, ())),
    **dict.fromkeys((kinds.FENCE, kinds.COMPARE, kinds.ENTRIES, kinds.RECORDS, kinds.PULL), (3, REQUEST)),
    kinds.TOUCHED: (4, (*REQUEST, list)),
    **dict.fromkeys((kinds.FENCED, kinds.COMPARED, kinds.DIFFERENCES, kinds.PAGE, kinds.PAXOS_REPLY), (2, HEAD)),
    **dict.fromkeys((kinds.CATALOGUE_TAKEN, kinds.CATALOGUE_PAGE, kinds.SCRIPTS_REPLY), (2, HEAD)),
}


def test_the_derived_shapes_are_the_released_ones():
    assert {kind: shape_of(row) for kind, (row, *_) in PEERS.items()} == RELEASED
