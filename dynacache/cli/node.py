"""Runs one node with its listeners. As a program, it is one worker of `serve --workers`."""

import os
import sys
from collections.abc import Callable
from functools import partial

from dynacache.config import Config
from dynacache.server.egress import Egress
from dynacache.server.server import EGRESS, Server, Service, run
from dynacache.server.systemd import Reporter, Send
from dynacache.server.workers.lifeline import work


def run_node(
    config: Config, *services: Callable[[Server], Service], systemd: Send | None = None, egress: Egress = EGRESS
) -> int:
    """Be a node until it is stopped, and return the exit code."""
    if config.resp.port is not None or config.resp.cluster_port is not None:
        from dynacache.server.gateway.resp.service import RespService

        services += (RespService,)
    if config.http.port is not None:
        from dynacache.server.gateway.http.service import HttpService

        services += (HttpService,)
    if systemd is not None:
        services += (partial(Reporter.of_server, systemd),)
    return run(config, services=services, egress=egress)


def _channel_to_supervisor() -> Send | None:
    """Under systemd, a worker's argument is the descriptor of a socket for its state."""
    if len(sys.argv) == 1:
        return None
    descriptor = int(sys.argv[1])
    os.set_blocking(descriptor, False)
    return partial(os.write, descriptor)


if __name__ == "__main__":
    sys.exit(work(partial(run_node, systemd=_channel_to_supervisor())))
