"""The positions of fields in replies and in messages between nodes.

Code that uses most fields of a message unpacks it. These names are for reading a few, or optional ones. The positions
in requests are in ``wire.requests``.
"""

from typing import Final

from dynacache.common.wire import control, peers, replies
from dynacache.common.wire.rows import position

# VALUE
VALUE_FLAGS_AT: Final = position(replies.Value, "payload_flags")
VALUE_PAYLOAD_AT: Final = position(replies.Value, "payload")
VALUE_METADATA_AT: Final = position(replies.Value, "metadata")

# HITS
HITS_DESCRIPTIONS_AT: Final = position(replies.Hits, "descriptions")

# MISS
MISS_REASON_AT: Final = position(replies.Miss, "reason")

# DONE
DONE_METADATA_AT: Final = position(replies.Done, "metadata")

# The replies that can end in metadata, by kind
METADATA_AT: Final = {
    kind: row.fields["metadata"].at for kind, (row, *_) in replies.REPLIES.items() if "metadata" in row.fields
}

# ERROR
ERROR_CODE_AT: Final = position(replies.Error, "code")
ERROR_TEXT_AT: Final = position(replies.Error, "text")

# SCANNED
SCANNED_CURSOR_AT: Final = position(replies.Scanned, "cursor")
SCANNED_KEYS_AT: Final = position(replies.Scanned, "keys")
SCANNED_RECORDS_AT: Final = position(replies.Scanned, "records")
SCANNED_COUNTS_AT: Final = position(replies.ScannedPartitions, "counts")

# SUBSCRIBED, and the requests that name a subscription
SUBSCRIPTION_AT: Final = position(replies.Subscribed, "subscription")
SUBSCRIBED_GAP_AT: Final = position(replies.Subscribed, "has_gap")

# HAPPENED
HAPPENED_LAST_AT: Final = position(replies.Happened, "last")
HAPPENED_EVENTS_AT: Final = position(replies.Happened, "events")

# STAMP
STAMP_SENT_AT: Final = position(control.Stamp, "sent_ms")
STAMP_WANTS_TIME_AT: Final = position(control.Stamp, "wants_time")

# Every message between nodes that has a request id
REQUEST_ID_AT: Final = position(peers.Write, "request_id")
CLOCK_AT: Final = position(peers.Write, "clock")

# The requests of replication and repair
DIGEST_AT: Final = position(peers.Write, "digest")

# READ
READ_PAYLOAD_AT: Final = position(peers.Read, "payload")

# WRITE
WRITE_PAYLOAD_AT: Final = position(peers.Write, "payload")
WRITE_OPERATION_IDS_AT: Final = position(peers.Write, "operation_ids")

# WRITE_ACK
ACK_EXCEPTIONS_AT: Final = position(peers.WriteAck, "exceptions")
ACK_CONFLICTS_AT: Final = position(peers.WriteAck, "conflicts")

# The WRITE_ACK that answers RECORDS
ACK_SERVED_AT: Final = position(peers.RecordsAck, "served")

# READ_REPLY
READ_ANSWERS_AT: Final = position(peers.ReadReply, "answers")
READ_CATALOGUE_AT: Final = position(peers.ReadReply, "catalogue_sequence")

# PAGE
PAGE_CATALOGUE_AT: Final = position(peers.Page, "catalogue_sequence")
