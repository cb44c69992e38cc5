"""Names the forms of an answer in a ``READ_REPLY``, which ``wire.peers.ReadReply`` describes."""

from enum import Enum, auto


class Form(Enum):
    """What a replica says about one key."""

    RECORD = auto()
    SAME = auto()
    ABSENT = auto()
    UNKNOWN = auto()
    EVICTED = auto()
    """The answer is the timestamp of the evicted version, or 0."""
    MAYBE_FORGOTTEN = auto()
    """The key is absent. The answer is the replica's watermark, negated."""
    WARMING = auto()
    """``[record]``"""
    STALE = auto()
    """``[record, cutoff timestamp]``"""
    NEEDS_SKETCH = auto()
    DIFFERENCE = auto()
    """``[delta, ranges]``"""
    TIME = auto()
    """``[timestamp]``"""
    MALFORMED = auto()


def form_of(answer: object) -> Form:
    """Return the form of an unchecked answer. A record in it may still be malformed."""
    match answer:
        case bytes():
            return Form.RECORD
        case None:
            return Form.ABSENT
        case True:
            return Form.SAME
        case False:
            return Form.UNKNOWN
        case int():
            return Form.MAYBE_FORGOTTEN if answer < 0 else Form.EVICTED
        case []:
            return Form.NEEDS_SKETCH
        case [bytes()]:
            return Form.WARMING
        case [bytes(), int()]:
            return Form.STALE
        case [bytes(), bytes()]:
            return Form.DIFFERENCE
        case [int()]:
            return Form.TIME
    return Form.MALFORMED
