"""Requests on one key, for tests of interrupted increments."""

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, FLAG_METADATA, GET
from dynacache.common.wire.metadata import META_CONTEXT
from dynacache.types import Level
from tests.core.coordinator.interruptions import KEY

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
READ = [GET, KEY, Level.QUORUM]


def call(name, *arguments, ttl_ms=0):
    return [CALL, KEY, NUMBERS[name], list(arguments), Level.QUORUM, 0, ttl_ms]


def version(cluster, name):
    return cluster.ask(name, [*READ, 0, FLAG_METADATA])[4][META_CONTEXT]
