"""The numbers of the kinds of message, and the limits and flags of the protocol.

A frame is a 4-byte big-endian length and one msgpack array of messages. A message is an array whose first element is
its kind. Fields are positional, because arrays decode in C without name lookups. A number is never reused.

The fields of each kind are in ``wire.requests``, ``wire.replies``, ``wire.peers`` and ``wire.control``.
"""

from typing import Final

from dynacache.common import features

PROTOCOL_VERSION_MIN: Final = features.OLDEST_VERSION
PROTOCOL_VERSION_MAX: Final = features.NEWEST_VERSION

USER_KEY_LIMIT_BYTES: Final = 1024
"""An application's key."""
KEY_LIMIT_BYTES: Final = USER_KEY_LIMIT_BYTES + 67
"""A qualified key, which includes its namespace (``namespaces.names``)."""
VALUE_LIMIT_BYTES: Final = 16 * 1024 * 1024
FRAME_LIMIT_BYTES: Final = 40 * 1024 * 1024
"""A frame can hold two of the largest values. A larger one is rejected from its header."""
ANSWERS_LIMIT_BYTES: Final = FRAME_LIMIT_BYTES - 2 * 1024 * 1024
"""The values and records in one reply between nodes. It leaves room in the frame for the other fields."""
MESSAGE_LIMIT_COUNT: Final = 65_535
"""Messages in a frame, and elements of any list that a client sends."""
ELEMENT_LIMIT_COUNT: Final = 1 << 21
"""Elements of a list that a node sends: enough for the largest collection."""
CHANNEL_LIMIT_COUNT: Final = 4_096
"""Channels of one subscription, and its patterns."""
GROUP_LIMIT_KEYS: Final = 4_096
HITS_LIMIT_KEYS: Final = 256
MANY_LIMIT_KEYS: Final = 256
"""Keys of one WRITE_MANY."""
MISMATCHES_LIMIT_KEYS: Final = 1_024
"""The ``mismatches`` of one PING."""
HIT_MISSED: Final = -1
"""In place of the payload flags in a HITS: the key is a miss."""
HIT_LIMIT_BYTES: Final = 1_200
"""What a HITS may carry for each key that was asked for."""
BATCH_LIMIT_COUNT: Final = 1_024
"""Requests of one batch."""
BATCH_LIMIT_BYTES: Final = VALUE_LIMIT_BYTES + 1024 * 1024
"""All records of one batch, which must fit in one frame."""
LEASE_LIMIT_MS: Final = 600_000
"""The longest time for which a lease is granted or renewed."""

WRITE: Final = 1
WRITE_ACK: Final = 2
READ: Final = 3
READ_REPLY: Final = 4
FORWARD: Final = 5
FORWARD_REPLY: Final = 6
STALE_TABLE: Final = 7
TABLE: Final = 8
MEMBERSHIP: Final = 9
BIRTH: Final = 10
FENCE: Final = 11
FENCED: Final = 12
COMPARE: Final = 13
COMPARED: Final = 14
ENTRIES: Final = 15
DIFFERENCES: Final = 16
RECORDS: Final = 17
PULL: Final = 18
PAGE: Final = 19

HELLO: Final = 20
WELCOME: Final = 21
PROOF: Final = 22

CLOCK: Final = 23
CLOCKED: Final = 24

CATALOGUE: Final = 25
CATALOGUE_TAKEN: Final = 26
CATALOGUE_PULL: Final = 27
CATALOGUE_PAGE: Final = 28

TOUCHED: Final = 29

LAG: Final = 30
LAG_REPLY: Final = 31

GET: Final = 32
SET: Final = 33
DELETE: Final = 34
TOUCH: Final = 35
INCREMENT: Final = 36
INVALIDATE: Final = 37
CALL: Final = 38
BATCH: Final = 39
SCAN: Final = 40
SUBSCRIBE: Final = 41
EVENTS: Final = 42
UNSUBSCRIBE: Final = 43
LEASE: Final = 44
GET_HITS: Final = 45
TRANSACT: Final = 46
WRITE_MANY: Final = 47
REPORT: Final = 48
PING: Final = 49
COMMAND: Final = 50
STAMP: Final = 51
PUBLISH: Final = 52
LISTEN: Final = 53
TRACK: Final = 54
RESTORE: Final = 84

DENIED: Final = 60

VALUE: Final = 64
MISS: Final = 65
DONE: Final = 66
NUMBER: Final = 67
ERROR: Final = 68
REPORTED: Final = 69
PONG: Final = 70
TOPOLOGY: Final = 71
TIME: Final = 72
BATCHED: Final = 75
SCANNED: Final = 76
SUBSCRIBED: Final = 77
HAPPENED: Final = 78
RESULT: Final = 79
HITS: Final = 80

LOCK: Final = 88
PAXOS: Final = 89
PAXOS_REPLY: Final = 90
PAXOS_STATUS: Final = 91
HOLDS: Final = 92

SCRIPT: Final = 96
SCRIPTS: Final = 97
SCRIPTS_REPLY: Final = 98

STANDBY: Final = 104
STANDBY_ACK: Final = 105
MUTED: Final = 106

TABLE_DIGEST: Final = 112
CLUSTER_PORT: Final = 113
REDIS_PORT: Final = 114

FLAG_METADATA: Final = 1
"""Answer with context, timestamps and expiry."""
FLAG_RECEIPT: Final = 2
"""Answer with the receipt: replicas asked and answered, level reached."""
FLAG_SIBLINGS: Final = 4
"""Answer with every concurrent version."""
FLAG_NO_PAYLOAD: Final = 8
"""Answer with an empty payload. It shows whether a key of any type exists."""
FLAG_PREVIOUS: Final = 16
"""Answer a write with the value it replaced."""

FLAG_ONE_PARTITION: Final = 32
"""Scan only the cursor's partition, even if this replica is incomplete."""
FLAG_RECORD: Final = 64
"""Of a GET: answer by RESULT with the merged record, or nil."""
FLAG_EXPORT: Final = 64
"""Of a SCAN: the keys of all namespaces in the cursor's partition, with their records unless large."""
FLAG_RETRY: Final = 32
"""Of a write with an operation id: an earlier attempt may have been applied."""
FLAG_NEAR: Final = 16
"""Of a GET, for a near cache: read at least a quorum, and answer with ``META_NEAR_GRANT``."""
FLAG_MAY_MISS: Final = 32
"""Of a GET at level ``one``: the caller can load the value, so no second replica need confirm a miss."""
FLAG_APPEND: Final = 64
"""Of a SET: append the payload to the value, and answer by NUMBER with the new length."""
FLAG_LENGTH: Final = 128
"""Of a GET: answer by NUMBER with the length of a text or of bytes."""
FLAG_COUNT: Final = 128
"""Of a SCAN: the reply may leave out the keys, if it has their ``counts`` (version 13)."""
FLAG_UNCOUNTED: Final = 1 << 16
"""Of a read: it is neither a hit nor a miss, because no user has asked for it.

Of a DELETE: it is a step of moving or replacing the key, and sends no keyspace notification.
"""
FLAG_STATES: Final = 1 << 17
"""Answer with ``META_KEY_STATES``, for up to 1,024 keys."""
FLAG_RAW_PART: Final = 1 << 18
"""Of a GET of a length or a part: answer with the whole value, unless that is raw bytes (version 13)."""
FLAG_KEEP_TTL: Final = 1 << 18
"""Of a SET: an existing value passes on its TTL, sliding or not. Only a new key gets ``ttl_ms`` (version 13)."""
FLAG_PRECAUTION: Final = 1 << 19
"""Of a read above ``one``: ``one`` will do if the other owners are silent for the replica timeout (version 14)."""
FLAG_CONTEXT: Final = 1 << 20
"""Of a SET or DELETE: replace only what ``context`` covers, which is nothing if it is one zero byte (version 15)."""

# A record's flags have the same bits.
PAYLOAD_MSGPACK: Final = 0
"""The payload is one msgpack value."""
PAYLOAD_RAW: Final = 1
"""The payload is the application's bytes, untouched."""
PAYLOAD_SLIDING: Final = 64
"""Of a SET only: each read renews the TTL."""
PAYLOAD_COMPRESSED: Final = 128
"""The payload is compressed with Zstandard."""
PAYLOAD_FLAGS: Final = PAYLOAD_RAW | PAYLOAD_COMPRESSED
"""The flags that are stored with a payload and returned with it."""
