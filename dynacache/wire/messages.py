"""The numbers, limits and fields of every message that crosses a socket.

A frame is a 4-byte big-endian length and one msgpack array of messages. A message is an array whose first element is
its kind. Fields are positional, because arrays decode in C without name lookups. Trailing fields may be omitted, and
then have the default named here. Kinds and positions are append-only, and a number is never reused.

``WRITE`` and ``READ`` carry many keys under one request id, so that a batch is replicated, acknowledged and timed once.

Fields (``clock`` is the sender's hybrid timestamp, ``digest`` that of its member table as far as it decides who owns
what, ``rid`` a request id that the asking end chose, unique on its connection):

====================  ==================================================================================================
handshake
HELLO                 "dynacache", lowest version, highest version, role, cluster id (empty: unknown), node id (empty: a
                      client), nonce, id of a client's token=nil
WELCOME               version, cluster id, node id, nonce, proof, proofs under further accepted secrets=[]
PROOF                 proof
client to node
                      The requests are rows of ``wire.requests``. Two other messages stand among them:
DENIED                rid, code, text; never sent: it replaces a request that a token does not allow
STAMP                 0, when the frame was sent, in ms of the clock that TOPOLOGY and TIME give; whether to send it
                      again; stands before requests and dates those after it
node to client
VALUE                 rid, payload_flags, payload, metadata=nil
HITS                  rid, [payload_flags, ...], [payload, ...]; a payload is nil where the key needs a GET
MISS                  rid, reason, metadata=nil
DONE                  rid, applied, metadata=nil
NUMBER                rid, value, metadata=nil
BATCHED               rid, nil, [answer without its rid, ...], metadata=nil; or, where conditions do not hold and
                      nothing was done, rid, [place of such a request, ...], [], metadata=nil
RESULT                rid, what the operation returns, metadata=nil; answers a CALL, a TRANSACT or a SCRIPT
ERROR                 rid, code, text; under the rid 0 it says why the connection is about to be closed
REPORTED              rid, map
PONG                  rid
SCANNED               rid, next cursor (empty: that was all), [key, ...], with FLAG_EXPORT [record or nil, ...];
                      with ``partitions``, [keys found in each partition that was reached, or nil if this replica
                      cannot answer for it, ...]
SUBSCRIBED            rid, subscription
HAPPENED              rid, number of the last event sent (nil: no such subscription), events lost before the first
                      sent, [change, key, time (ms), change, ...]; after LISTEN [id, channel, payload_flags, payload,
                      id, ...]; after TRACK [codes (u64s, see ``wire.change_codes``)], with ``names``
                      [subjects, digests] (see ``wire.named_changes``), or []
TOPOLOGY              rid=0, member table (wire form), {node id: state; 16 of itself while it serves no clients}, the
                      node's monotonic clock (ms), {namespace: how clients compress large values of it}={},
                      {namespace: its replication factor, if not the cluster's}={}, [strong namespace, ...]=[],
                      [hash of a hot key, ...]=[], [colocated namespace, ...]=[], [key prefix of a namespace whose
                      default levels are not one and quorum, ...]=nil (all), [namespace that is partitioned by hash
                      slot, ...]=[]; pushed after the handshake and at each change; the state 17 says that the sender is
                      isolated, and 18 that a peer is slow
TIME                  0, the node's monotonic clock (ms); answers a STAMP that asks, and one that made requests late
node to node
WRITE                 request_id, clock, digest, remaining_ms, hint_for (node id or nil), [key, record, key, ...],
                      whether they are of one batch, to be taken whole or not at all=false, whether to report
                      conflicts (``coordinator.write.conflicts``)=false, the start of the read that confirmed the only
                      record (protocol 3)=0, ms for which a plain WRITE_ACK may be held (protocol 3)=0; one without
                      records asks for those that are held
WRITE_ACK             request_id, clock, exceptions (nil, or [[position or ``WHOLE_GROUP``, error code], ...]),
                      conflicts ([[position, context], ...])=[]
READ                  request_id, clock, digest, remaining_ms, [key, version_prefix or nil, ...]
READ_REPLY            request_id, clock, [answer, ...], number of the sender's newest change of its catalogue=0,
                      summary of its recent invalidation markers (version 6)=nil
FORWARD               clock, digest, hops, [client message, ...] (rids are the forwarder's)
FORWARD_REPLY         clock, [reply, ...], positions of the replies whose result is a list of packed arrays, which
                      stands for their concatenation=[] (version 3); a PONG among the replies says that its request
                      waits for a large transaction, and will be answered (version 3)
STALE_TABLE           request_id, clock, member table; the request was refused unread, ask again after merging
TABLE                 clock, member table, the sender's highest protocol version=1, the cluster's=1
TABLE_DIGEST          digest of the sender's whole table; answered with TABLE if it differs (version 5)
MEMBERSHIP            payload of the membership protocol (full state exchange, ping over the stream)
BIRTH                 bootstrap map; the only message served before the cluster is known
FENCE                 request_id, clock, digest; asks whether the receiver holds this member table
FENCED                request_id, clock, state (see below)
COMPARE               request_id, clock, digest, state, partitions left out (bitmap), nodes (u32s), the digests
                      expected of them (u64s)
COMPARED              request_id, clock, state, outcome, positions of nodes that differ (u16s), their digests (u64s),
                      [[partition, level], ...] of trees less deep than asked, leaves known as changed (u32s or nil),
                      from version 3 [[partition, entries], ...] of the large partitions that differ, if there are any
ENTRIES               request_id, clock, digest, multiplier, [[partition, level, leaves (u16s), counts (u32s), tags
                      (u32s)], ...]
DIFFERENCES           request_id, clock, room (true, false, or the prefixes of keys that there is none for),
                      [[partition, positions of unknown tags (u32s), entries, [key or nil, ...]], ...], leaves to come
                      back to (u32s), leaves cut short (u32s), [watermark of each partition, ...] (optional)
RECORDS               request_id, clock, digest, [key, record, ...], [key wanted, ...], [[partition, entries to
                      remember, ghosts to forget (u64s)], ...]; answered by WRITE_ACK with two fields more: [key,
                      record, ...] of those wanted and those that became a third version, count of keys served
PULL                  request_id, clock, digest, [[partition, cursor (0 to begin), root], ...], limit_bytes
PAGE                  request_id, clock, state, hints kept for the receiver, [[partition, outcome (0 more follows,
                      1 that is all, 2 begin again, 3 not now), cursor, [key, record, ...], ghosts, and true where
                      the source has forgotten evictions, watermark, equal, level and set of the skipped leaves or nil,
                      a use count from 0 to 3 for each record (version 4)], ...],
                      number of the source's newest change of its catalogue=0
PAXOS                 request_id, clock, epoch, the acceptor's generation, digest, phase, items (``strong.acceptor``;
                      version 2, like the next three)
PAXOS_REPLY           request_id, clock, answers (nil: another epoch or generation), fraction of its memory in use
PAXOS_STATUS          incarnation, generation, configuration ([epoch, members, previous members] or nil)
HOLDS                 request_id, clock, namespace; answered by PAXOS_REPLY with whether the store has a key of it
SCRIPTS               request_id, clock, action, argument; a SCRIPT for this node alone (version 3)
SCRIPTS_REPLY         request_id, clock, the text that was found or nil
CLOCK                 number (0: a ping), [id of a peer that is late, ...]=[]; asks for the receiver's wall clock
CLOCKED               number, wall clock (ms), and if the CLOCK named peers, {peer: whether the sender reaches it} for
                      those of which it knows (version 6)
CATALOGUE             request_id (0: no answer is waited for), clock, incarnation, number of the change before, of the
                      last of these, [name, stamp, value, ...], digest; notifies peers of changes of the catalogue at
                      once; without any it asks for their clocks
CATALOGUE_TAKEN       request_id, clock
CATALOGUE_PULL        request_id, clock, incarnation that the sender knows of the receiver, number of the change up to
                      which it has all, digest of the sender's catalogue, the sender's progress with invalidations
                      ([[author, applied, retired, stamp], ...], see ``cluster.metadata.marker_log``; version 2)
CATALOGUE_PAGE        request_id, clock, incarnation, number up to which the receiver then has all, newest number,
                      digest of the sender's catalogue, [name, stamp, value, ...], whether the sender knows of
                      all namespaces itself (it may have begun without memory a moment ago), the sender's progress
                      (version 2), its watermarks ([[name, stamp], ...]) if the receiver has missed retired markers
TOUCHED               0, clock, digest, [prefix of a group of keys, hashes of keys read (u32s), ...], whether some
                      member has evicted an entry=false; never answered
LAG                   number; asks whether the sender has missed writes that the receiver coordinated (version 2)
LAG_REPLY             number, whether it has, number of the sender's newest change of its catalogue; the first two
                      are also sent unasked, with number 0, at the next missed write
STANDBY               number, whether the sender leaves coordination to the other owners (version 4)
STANDBY_ACK           number of the STANDBY that the sender now follows; 0 asks for one, and for one at each change;
                      whether the sender has passed the receiver over as coordinator (version 5)
CLUSTER_PORT          the sender's generation, host, port (0: withdrawn); where it serves Redis Cluster clients; sent on
                      each new link and at each change (version 6)
====================  ==================================================================================================

``state`` is a list: the sender's partitions that are warming, as ``repair.replica_state`` packs them, and those that
are stale, empty for none. From version 5, [[second, partitions], ...] may follow: when the stale ones last
synchronized. ``u16s``, ``u32s`` and ``u64s`` are big-endian numbers packed in bytes. Nodes are numbered as
in a heap (``repair.anti_entropy.tree_nodes``), entries packed by ``repair.anti_entropy.differences``.

An ``answer`` is: ``bytes`` a record (found or tombstone), ``True`` the same version as asked, ``None`` absent,
``False`` unknown (memory incomplete), an ``int`` evicted (its hybrid timestamp, 0 when not remembered), ``[record]``
found by a warming replica, ``[record, time]`` found by one that may lack deletions of versions older than
that hybrid timestamp: both are data that helps, but no answer that counts.

``seen`` is a session's mark (``versioning.marks``). One replica answers a GET or a reading CALL if it has the version
that the session saw last. Otherwise the requested level applies. The answer carries a new mark. A writing CALL or an
INCREMENT reads first if this replica has another version.

``metadata`` is a map, whose fields are in ``wire.metadata``.
"""

from typing import Final

from dynacache import features

PROTOCOL_VERSION_MIN: Final = 1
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
PUBLISH_LIMIT_BYTES: Final = 1024 * 1024
"""The payload of a published message."""
CHANNEL_LIMIT_COUNT: Final = 4_096
"""Channels of one subscription, and its patterns."""
GROUP_LIMIT_KEYS: Final = 4_096
HITS_LIMIT_KEYS: Final = 256
MANY_LIMIT_KEYS: Final = 256
"""Keys of one WRITE_MANY."""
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

TABLE_DIGEST: Final = 112
CLUSTER_PORT: Final = 113

FLAG_METADATA: Final = 1
"""Answer with context, timestamps and expiry."""
FLAG_RECEIPT: Final = 2
"""Answer with the receipt: replicas asked and answered, level reached."""
FLAG_SIBLINGS: Final = 4
"""Answer with every concurrent version."""
FLAG_NO_PAYLOAD: Final = 8
"""Leave the payload out (exists, ttl)."""
FLAG_PREVIOUS: Final = 16
"""Answer a write with the value it replaced."""

FLAG_ONE_PARTITION: Final = 32
"""Scan only the cursor's partition, even if this replica is incomplete."""
FLAG_RECORD: Final = 64
"""Of a GET: answer by RESULT with the merged record, or nil (version 2)."""
FLAG_EXPORT: Final = 64
"""Of a SCAN: the keys of all namespaces in the cursor's partition, with their records unless large (version 2)."""
FLAG_RETRY: Final = 32
"""Of a write with an operation id: an earlier attempt may have been applied."""
FLAG_NEAR: Final = 16
"""Of a GET, for a near cache: read at least a quorum, and answer with ``META_NEAR_GRANT``. Version 1 ignores it."""
FLAG_MAY_MISS: Final = 32
"""Of a GET at level ``one``: the caller can load the value, so no second replica need confirm a miss (version 2)."""
FLAG_APPEND: Final = 64
"""Of a SET: append the payload to the value, and answer with the new length."""
FLAG_LENGTH: Final = 128
"""Of a GET: answer with the length of a text or of bytes."""
FLAG_UNCOUNTED: Final = 1 << 16
"""Of a read: it is neither a hit nor a miss, because no user has asked for it (version 4)."""
FLAG_STATES: Final = 1 << 17
"""Answer with ``META_KEY_STATES``, for up to 1,024 keys (version 4)."""

PAYLOAD_MSGPACK: Final = 0
PAYLOAD_RAW: Final = 1
"""The payload is the application's bytes, untouched; the same bit as in a record's flags."""
PAYLOAD_SLIDING: Final = 64
"""Of a SET only: each read renews the TTL."""
PAYLOAD_COMPRESSED: Final = 128
"""The payload is compressed with Zstandard; the same bit as in a record's flags."""
PAYLOAD_FLAGS: Final = PAYLOAD_RAW | PAYLOAD_COMPRESSED
"""The flags that are stored with a payload and returned with it."""
