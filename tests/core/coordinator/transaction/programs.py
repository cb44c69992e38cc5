"""Runs Python functions as transactions."""

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    CALL,
    GET,
    VALUE,
)
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import NUMBERS
from tests.messages import set_message

A, B, C = (qualify("", b"{t}" + name) for name in (b"a", b"b", b"c"))


def call(key, name, *arguments):
    return [CALL, key, NUMBERS[name], list(arguments)]


def put(key, value, ttl_ms=0, flags=0, condition=0):
    return set_message(key, value, ttl_ms=ttl_ms, flags=flags, condition=int(condition))


def run(scope, request):
    """Run a request that has no id, and return its reply without one."""
    reply = scope.run([request[0], 0, *request[1:]])
    return [reply[0], *reply[2:]]


def teach(cluster, interpreter=lambda scope, requests: [run(scope, each) for each in requests]):
    for node in cluster.nodes.values():
        node.interpreters["test"] = interpreter
    return cluster


def value(cluster, key):
    reply = cluster.ask("n2", [GET, key, Level.ALL], 0.02)
    return reply[3] if reply[0] == VALUE else None
