"""Runs the connections of ``workload.slot_pipelines``."""

from functools import partial

from dynacache.common.namespaces.names import qualify

from ..options import FIRST_NAMESPACE
from ..workload.operations import Operation
from .ports import CLUSTER_PORT
from .redis_clients import Dialogue, RedisClient, RedisLink


def send_pipeline(client: RedisClient, operation: Operation) -> None:
    """Send an operation's commands through a client that is used for nothing else."""
    client.port = CLUSTER_PORT
    client.start(partial(_dialogue, client, operation))


def _dialogue(client: RedisClient, operation: Operation, link: RedisLink) -> Dialogue:
    commands = operation.arguments["commands"]
    yield [["SELECT", FIRST_NAMESPACE]]
    client.recorder.slot_pipelines.append(tuple(qualify(FIRST_NAMESPACE, key.encode()) for _, key, *_ in commands))
    if operation.arguments["closes"]:
        client.heap.after(0.001, client.give_up)
    yield commands
