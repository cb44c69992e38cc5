"""Runs a collection operation on a record."""

from random import Random

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.errors import DynacacheError

BY_NAME = {each.name: each for each in OPERATIONS.values()}


def run(record, name, arguments, issuer, time, terms=None, unasked=False):
    """Return (result, record to store, record to send)."""
    operation, views = BY_NAME[name], SortedViews.standalone()
    given = record, b"k", operation.type_code, IMPLEMENTATIONS[operation.number], operation.check(arguments)
    try:
        if not operation.writes:
            return inspect(*given, Call(time, time >> 16, 1, None, Random(time)), views), None, None
        done = perform(
            *given, issuer=issuer, time=time, now_ms=time >> 16, terms=terms or Terms(), random=Random(time),
            sorted_views=views, unasked=unasked,
        )  # fmt: skip
    except DynacacheError as error:
        return type(error), None, None
    return done.result, done.local, done.replica
