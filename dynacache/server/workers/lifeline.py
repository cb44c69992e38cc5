"""A worker's end of the pipe from its supervisor.

The pipe brings the configuration, so no secret is on a command line. The worker stops gracefully when it closes, and
so does not outlive a supervisor that was killed. It also brings requests to reload, because a signal would kill a
worker that has not set its handlers yet.
"""

import os
import pickle
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import attrs
import trio

from dynacache.common.placement.table import MemberState
from dynacache.config import Config
from dynacache.errors import DynacacheError
from dynacache.server.server import Server, Service

RELOAD: Final = b"r"
SUPERVISOR_START: Final = "_DYNACACHE_SUPERVISOR_START_S"
"""The variable with the seconds that the supervisor took to start.

It is not on the pipe, because a worker that restarts after the package was replaced is of another release.
"""
EXIT_RESTART: Final = 1
"""A worker that exits with this code or by a signal is restarted.

0 means that it left the cluster, and any other code that it could not start or stop cleanly.
"""


@attrs.define
class _Lifeline:
    server: Server
    is_closed: bool = False

    async def run(self) -> None:
        await trio.lowlevel.wait_readable(sys.stdin)
        while os.read(sys.stdin.fileno(), len(RELOAD)):
            self.server.reload()
            await trio.lowlevel.wait_readable(sys.stdin)
        self.is_closed = True
        self.server.stop()

    async def drain(self) -> None:
        """Nothing is in flight."""


def work(run_node: Callable[[Config, Callable[[Server], Service]], int]) -> int:
    """Run a worker, and return the exit code for the supervisor."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # except while the server handles it
    config: Config = pickle.load(sys.stdin.buffer)
    lifelines: list[_Lifeline] = []

    def attach(server: Server) -> Service:
        server.supervisor_start_s = float(os.environ.get(SUPERVISOR_START, 0))
        lifelines.append(_Lifeline(server))
        return lifelines[0]

    try:
        run_node(config, attach)
    except DynacacheError as error:
        with suppress(OSError):  # the log's disk may be full
            sys.stderr.write(f"dynacache: {config.network.name}: {error}\n")
        was_serving = any(each.server.node is not None and not each.is_closed for each in lifelines)
        return EXIT_RESTART if was_serving else error.exit_code
    node = lifelines[0].server.node
    has_left = node is not None and node.members.table.entries[node.cluster.node_id].state is MemberState.LEFT
    return 0 if has_left else EXIT_RESTART
