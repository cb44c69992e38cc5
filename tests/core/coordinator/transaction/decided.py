"""Requests that need votes, and what tests ask about their outcome."""

from dynacache.common.wire.messages import (
    DELETE,
    ERROR,
    FLAG_PREVIOUS,
)
from dynacache.common.wire.requests import build as build_request
from dynacache.types import WriteCondition
from tests.core.coordinator.transaction.pending import is_free
from tests.core.coordinator.transaction.programs import A, put


def add(key, payload, **options):
    return put(key, payload, condition=WriteCondition.IF_ABSENT, **options)


def get_and_delete():
    kind, _, *fields = build_request(DELETE, key=A, flags=FLAG_PREVIOUS)
    return [kind, *fields]


def holds_nothing(cluster):
    return is_free(cluster) and not any(node.local.proposed for node in cluster.nodes.values())


def has_won(reply):
    return reply[0] != ERROR and (reply[2] is True or reply[2] is None)
