"""The positions of fields in replies and in messages between nodes.

Code that uses most fields of a message unpacks it. These names are for reading a few, or optional ones. The positions
in requests are in ``wire.requests``.
"""

from typing import Final

from dynacache.wire import peers, replies
from dynacache.wire.rows import position

# VALUE
VALUE_FLAGS_AT: Final = position(replies.Value, "payload_flags")
VALUE_PAYLOAD_AT: Final = position(replies.Value, "payload")
VALUE_METADATA_AT: Final = position(replies.Value, "metadata")

# MISS
MISS_REASON_AT: Final = position(replies.Miss, "reason")

# ERROR
ERROR_CODE_AT: Final = position(replies.Error, "code")
ERROR_TEXT_AT: Final = position(replies.Error, "text")

# SCANNED
SCANNED_CURSOR_AT: Final = position(replies.Scanned, "cursor")
SCANNED_KEYS_AT: Final = position(replies.Scanned, "keys")
SCANNED_RECORDS_AT: Final = position(replies.Scanned, "records")

# SUBSCRIBED, and the requests that name a subscription
SUBSCRIPTION_AT: Final = position(replies.Subscribed, "subscription")

# HAPPENED
HAPPENED_LAST_AT: Final = position(replies.Happened, "last")
HAPPENED_EVENTS_AT: Final = position(replies.Happened, "events")

# Every message between nodes that has a request id
CLOCK_AT: Final = position(peers.Write, "clock")

# WRITE_ACK
ACK_EXCEPTIONS_AT: Final = position(peers.WriteAck, "exceptions")
ACK_CONFLICTS_AT: Final = position(peers.WriteAck, "conflicts")

# The WRITE_ACK that answers RECORDS
ACK_RECORDS_AT: Final = position(peers.RecordsAck, "payload")
ACK_SERVED_AT: Final = position(peers.RecordsAck, "served")

# READ_REPLY
READ_ANSWERS_AT: Final = position(peers.ReadReply, "answers")
READ_CATALOGUE_AT: Final = position(peers.ReadReply, "catalogue_sequence")

# FENCED, COMPARED and PAGE
REPLICA_STATE_AT: Final = position(peers.Fenced, "state")

# COMPARED
COMPARED_OUTCOME_AT: Final = position(peers.CompareReply, "outcome")
COMPARED_POSITIONS_AT: Final = position(peers.CompareReply, "positions")
COMPARED_DIGESTS_AT: Final = position(peers.CompareReply, "digests")
COMPARED_LEVELS_AT: Final = position(peers.CompareReply, "levels")
COMPARED_CHANGED_AT: Final = position(peers.CompareReply, "changed")
COMPARED_SIZES_AT: Final = position(peers.CompareReply, "sizes")

# DIFFERENCES
DIFFERENCES_ROOM_AT: Final = position(peers.Differences, "room")
DIFFERENCES_PARTITIONS_AT: Final = position(peers.Differences, "partitions")
DIFFERENCES_LATER_AT: Final = position(peers.Differences, "later")
DIFFERENCES_CUT_SHORT_AT: Final = position(peers.Differences, "cut_short")
DIFFERENCES_WATERMARKS_AT: Final = position(peers.Differences, "watermarks")

# TOUCHED
TOUCHED_GROUPS_AT: Final = position(peers.Touched, "groups")
TOUCHED_EVICTS_AT: Final = position(peers.Touched, "is_evicting")

# PAXOS_REPLY
PAXOS_ANSWERS_AT: Final = position(peers.PaxosReply, "answers")
PAXOS_USAGE_AT: Final = position(peers.PaxosReply, "usage")
