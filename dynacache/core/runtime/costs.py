"""Estimates of working memory, which work reserves from the node's ``Workspace`` before it builds something large.

A ``_COPIES`` constant says how many times some data is in memory at once. A ``_BYTES`` constant is the size of the
Python objects around one item, without the item's content.
"""

from typing import Final

# Values and replies

VALUE_COPIES: Final = 4
"""A value that is read or written: as a record, as a payload, in a message and in a buffer."""
NEW_VALUE_COPIES: Final = 2.4
"""A plain set of a new key. It has three copies for a moment: as a payload, as a record and in the store. A value is at
most 1/32 of the memory limit, so the part that is not reserved is below 2 % of that limit."""
REPLACED_VALUE_COPIES: Final = 3
"""The old value of a set that reads its key first: as it is held, as it was read, and as a payload."""
ARRIVING_REQUEST_COPIES: Final = 2
"""A request until it is admitted: in a buffer, and decoded."""
PEER_MESSAGE_COPIES: Final = 3
"""A value from another node: as it arrived, in the store, and the record that it replaces."""
REWRITTEN_VALUE_COPIES: Final = 7
"""A string that is rewritten: as its old and new value and record, and while these are converted."""
BACKGROUND_COPIES: Final = 3
"""A stored value that is sent as a hint or by anti-entropy: as it was read, in wire form, and encoded."""
LISTING_COPIES: Final = 3
"""A long list of members: packed, in the parts of a reply, and as a whole reply."""
REPLICATED_RECORD_COPIES: Final = 2
"""A record of an atomic batch at a replica: as it arrived, and merged."""

CLIENT_BYTES: Final = 10 * 1024
"""A connection with its first request."""

# Keys

SCANNED_KEY_BYTES: Final = 64
"""A key in the reply to a scan."""
REPLICATED_KEY_BYTES: Final = 400
"""A key of an atomic batch at a replica."""
TRANSACTION_KEY_BYTES: Final = 900
"""A key of a sliced transaction at its coordinator."""
REQUESTED_KEY_BYTES: Final = 1_000
"""The request and the reply for one key of a Redis command."""
FETCHED_COLLECTION_BYTES: Final = 1_600
"""The two requests and replies with which a Redis command reads a whole collection."""

# Members and words

CALL_MEMBER_WRITE_BYTES: Final = 900
"""A member while a native call writes it."""
COMMAND_MEMBER_WRITE_BYTES: Final = 1_000
"""A member while a Redis command writes it."""
COMMAND_WORD_BYTES: Final = 100
"""A word of a command in a Redis transaction, or a reply."""
