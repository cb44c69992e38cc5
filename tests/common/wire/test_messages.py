"""The numbers of the wire: unique, unchanged, and inside their limits."""

from dynacache.common.wire import messages
from dynacache.common.wire.requests import REQUESTS
from tests.messages import PEER_MESSAGES

KINDS = {
    "WRITE": 1,
    "WRITE_ACK": 2,
    "READ": 3,
    "READ_REPLY": 4,
    "FORWARD": 5,
    "FORWARD_REPLY": 6,
    "STALE_TABLE": 7,
    "TABLE": 8,
    "MEMBERSHIP": 9,
    "BIRTH": 10,
    "FENCE": 11,
    "FENCED": 12,
    "COMPARE": 13,
    "COMPARED": 14,
    "ENTRIES": 15,
    "DIFFERENCES": 16,
    "RECORDS": 17,
    "PULL": 18,
    "PAGE": 19,
    "HELLO": 20,
    "WELCOME": 21,
    "PROOF": 22,
    "CLOCK": 23,
    "CLOCKED": 24,
    "CATALOGUE": 25,
    "CATALOGUE_TAKEN": 26,
    "CATALOGUE_PULL": 27,
    "CATALOGUE_PAGE": 28,
    "TOUCHED": 29,
    "LAG": 30,
    "LAG_REPLY": 31,
    "GET": 32,
    "SET": 33,
    "DELETE": 34,
    "TOUCH": 35,
    "INCREMENT": 36,
    "INVALIDATE": 37,
    "CALL": 38,
    "BATCH": 39,
    "TRANSACT": 46,
    "REPORT": 48,
    "PING": 49,
    "COMMAND": 50,
    "STAMP": 51,
    "RESTORE": 84,
    "VALUE": 64,
    "MISS": 65,
    "DONE": 66,
    "NUMBER": 67,
    "ERROR": 68,
    "REPORTED": 69,
    "PONG": 70,
    "TOPOLOGY": 71,
    "TIME": 72,
    "SCAN": 40,
    "LEASE": 44,
    "GET_HITS": 45,
    "WRITE_MANY": 47,
    "HITS": 80,
    "SUBSCRIBE": 41,
    "EVENTS": 42,
    "UNSUBSCRIBE": 43,
    "PUBLISH": 52,
    "LISTEN": 53,
    "TRACK": 54,
    "BATCHED": 75,
    "SCANNED": 76,
    "SUBSCRIBED": 77,
    "HAPPENED": 78,
    "RESULT": 79,
    "LOCK": 88,
    "PAXOS": 89,
    "PAXOS_REPLY": 90,
    "PAXOS_STATUS": 91,
    "HOLDS": 92,
    "SCRIPT": 96,
    "SCRIPTS": 97,
    "SCRIPTS_REPLY": 98,
    "STANDBY": 104,
    "STANDBY_ACK": 105,
    "MUTED": 106,
    "TABLE_DIGEST": 112,
    "CLUSTER_PORT": 113,
    "REDIS_PORT": 114,
}


def test_a_number_is_never_changed() -> None:
    assert {name: getattr(messages, name) for name in KINDS} == KINDS


def test_a_number_is_never_used_twice() -> None:
    assert len(set(KINDS.values())) == len(KINDS)


def test_kinds_of_requests_and_peers_do_not_overlap() -> None:
    assert not REQUESTS.keys() & PEER_MESSAGES
    assert set(KINDS.values()) >= REQUESTS.keys() | PEER_MESSAGES


def test_the_largest_values_fit_a_frame_in_pairs() -> None:
    largest = messages.VALUE_LIMIT_BYTES + messages.KEY_LIMIT_BYTES
    assert 2 * largest < messages.FRAME_LIMIT_BYTES


def test_flags_are_single_bits() -> None:
    flags = {name: value for name, value in vars(messages).items() if name.startswith("FLAG_")}
    # All eight bits are taken, so some flags of different requests share one.
    assert flags.pop("FLAG_RECORD") == flags.pop("FLAG_EXPORT") == flags["FLAG_APPEND"]  # of GET, SCAN and SET
    assert flags.pop("FLAG_RETRY") == flags.pop("FLAG_MAY_MISS") == flags["FLAG_ONE_PARTITION"]  # writes, GET, SCAN
    assert flags.pop("FLAG_NEAR") == flags["FLAG_PREVIOUS"]  # of GET, and of writes
    assert flags.pop("FLAG_COUNT") == flags["FLAG_LENGTH"]  # of SCAN and GET
    # Coordinators use bits 8 to 15 for their own reads.
    assert (flags.pop("FLAG_UNCOUNTED"), flags.pop("FLAG_STATES")) == (1 << 16, 1 << 17)
    assert flags.pop("FLAG_KEEP_TTL") == flags.pop("FLAG_RAW_PART") == 1 << 18  # of SET and GET
    assert (flags.pop("FLAG_PRECAUTION"), flags.pop("FLAG_CONTEXT")) == (1 << 19, 1 << 20)
    assert sorted(flags.values()) == [1 << position for position in range(len(flags))]
