"""Starts the workers, restarts those that exit, has them reload on SIGHUP, and stops them on SIGTERM or SIGINT.

A worker that crashes is restarted after a delay that doubles each time, but not one that has left the cluster. If a
worker cannot start the first time, all stop, and the supervisor exits with that worker's code.

The workers also stop if the supervisor dies. A worker is killed at a second signal, or if its stop takes too long. The
supervisor then exits with 16 if the worker may not have stored its data, and with 1 if it has no data directory.
"""

import os
import pickle
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Final

import attrs
import trio

from dynacache.config import Config
from dynacache.core.events import Note
from dynacache.errors import DataDirectoryRefused, DynacacheError
from dynacache.server.cpu_wait import runnable_s
from dynacache.server.logs import LogWriter
from dynacache.server.memory import ResidentMemory
from dynacache.server.server import SIGNALS
from dynacache.server.systemd import Reporter, Send, State
from dynacache.server.workers.division import divide
from dynacache.server.workers.lifeline import EXIT_RESTART, RELOAD, SUPERVISOR_START
from dynacache.server.workers.states import WorkerStates

_FIRST_DELAY_S: Final = 0.5
_LONGEST_DELAY_S: Final = 30.0
"""The restart delay doubles up to this, and is reset after a worker has run for longer."""
_KILL_GRACE_S: Final = 15.0
"""Beyond ``network.stop_timeout_s``, for draining the listeners."""
_STORING_GRACE_S: Final = 25.0
"""The further time that a worker with a data directory gets for its last sync."""
_EXIT_WAIT_S: Final = 5.0
"""How long to wait for a killed worker. One that is blocked on a dead disk does not exit."""


def supervise(config: Config, module: str, systemd: Send | None = None) -> int:
    """Run ``module`` as the workers until they are stopped or have all left the cluster, and return the exit code."""
    with closing(ResidentMemory()) as memory:
        configs = divide(config, memory.bytes() or 0)
    with closing(LogWriter(context={"logged_by": "supervisor"})) as log:
        return trio.run(_Supervisor(configs, (sys.executable, "-P", "-m", module), log.write, systemd).run)


@attrs.define(eq=False)
class _Supervisor:
    configs: list[Config]
    command: tuple[str, ...]
    note: Callable[[Note], None]
    systemd: Send | None = None
    _start_s: float = attrs.field(factory=runnable_s, init=False)
    """How long this process took to start."""
    _states: WorkerStates = attrs.field(init=False)
    _stop: trio.Event = attrs.field(factory=trio.Event, init=False)
    _reload: trio.Event = attrs.field(factory=trio.Event, init=False)
    """Set and replaced at each SIGHUP."""
    _exit_code: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self._states = WorkerStates(config.network.name for config in self.configs)

    async def run(self) -> int:
        async with trio.open_nursery() as outer:
            await outer.start(self._watch_signals, outer.cancel_scope)
            if self.systemd is not None:
                outer.start_soon(self._report, Reporter(self.systemd, self._state, self.note))
            async with trio.open_nursery() as workers:
                for config in self.configs:
                    workers.start_soon(self._keep_running, config)
            outer.cancel_scope.cancel()
        return self._exit_code

    def _state(self) -> State:
        return self._states.during_stop() if self._stop.is_set() else self._states.combined()

    async def _report(self, reporter: Reporter) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reporter.run)
            await self._stop.wait()
            reporter.update()

    async def _watch_signals(self, everything: trio.CancelScope, task_status: "trio.TaskStatus[None]") -> None:
        with trio.open_signal_receiver(*SIGNALS) as signals:
            task_status.started()
            async for number in signals:
                self.note(Note("node.signal", {"signal": signal.Signals(number).name}))
                if number == signal.SIGHUP:
                    self._reload.set()
                    self._reload = trio.Event()
                elif self._stop.is_set():
                    everything.cancel()
                else:
                    self._stop.set()

    async def _keep_running(self, config: Config) -> None:
        delay_s = _FIRST_DELAY_S
        is_first = True
        while not self._stop.is_set():
            began_s = trio.current_time()
            code = await self._run_and_follow(config)
            if self._stop.is_set():
                if code > EXIT_RESTART:
                    self._exit_code = self._exit_code or code
                return
            fields = {"node": config.network.name, "exit_code": code}
            self.note(Note("worker.ended", fields, "warning" if code else "info"))
            if code == 0:
                return
            if is_first and code > EXIT_RESTART:  # a configuration error, which a restart does not cure
                self._exit_code = code
                self._stop.set()
            if trio.current_time() - began_s > _LONGEST_DELAY_S:
                delay_s = _FIRST_DELAY_S
            with trio.move_on_after(delay_s):
                await self._stop.wait()
            delay_s = min(2 * delay_s, _LONGEST_DELAY_S)
            is_first = False

    async def _run_and_follow(self, config: Config) -> int:
        """Run a worker once. Under systemd, it gets a socket for its state."""
        if self.systemd is None:
            return await self._run_once(config)
        ours, theirs = socket.socketpair(type=socket.SOCK_DGRAM)
        with ours, theirs:
            ours.setblocking(False)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._states.follow, config.network.name, ours)
                code = await self._run_once(config, [theirs.fileno()])
                nursery.cancel_scope.cancel()
        self._states.exited(config.network.name, code)
        return code

    async def _run_once(self, config: Config, descriptors: Sequence[int] = ()) -> int:
        try:
            # It imports the same code. It has its own session, so that Ctrl-C reaches only the supervisor.
            # Without buffers, a full log disk does not change its exit code.
            environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "PYTHONUNBUFFERED": "1"}
            environment[SUPERVISOR_START] = str(self._start_s)
            process = await trio.lowlevel.open_process(
                [*self.command, *map(str, descriptors)],
                stdin=subprocess.PIPE,
                env=environment,
                start_new_session=True,
                pass_fds=descriptors,
            )
        except OSError as error:
            with suppress(OSError):  # the log's disk may be full
                sys.stderr.write(f"dynacache: cannot start {config.network.name}: {error}\n")
            return EXIT_RESTART
        assert process.stdin is not None
        network = config.network
        self.note(Note("worker.started", {"node": network.name, "pid": process.pid, "port": network.port}))
        try:
            async with process.stdin, trio.open_nursery() as nursery:
                with suppress(trio.BrokenResourceError):
                    await process.stdin.send_all(pickle.dumps(config))
                nursery.start_soon(self._pass_on_reloads, process.stdin)
                nursery.start_soon(self._stop_when_asked, process, _stop_limit_s(config), nursery.cancel_scope)
                await process.wait()
                nursery.cancel_scope.cancel()
        finally:
            self._report_unclean_stop(config, process.returncode)
            process.kill()
            with trio.move_on_after(_EXIT_WAIT_S, shield=True):
                await process.wait()
        return -signal.SIGKILL if process.returncode is None else process.returncode

    def _report_unclean_stop(self, config: Config, code: int | None) -> None:
        """Fail the stop if a worker was killed during it, or is about to be (``code`` is None)."""
        if not self._stop.is_set() or code not in (None, -signal.SIGKILL):
            return
        text = "the worker was killed before it had stopped"
        error: type[DynacacheError] = DynacacheError
        if config.persistence.data_dir:
            text += ", so its data directory may lack its latest writes and deletes"
            error = DataDirectoryRefused
        self.note(Note("worker.killed", {"node": config.network.name, "text": text}, "error"))
        self._exit_code = self._exit_code or error.exit_code

    async def _pass_on_reloads(self, lifeline: trio.abc.SendStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while True:
                await self._reload.wait()
                await lifeline.send_all(RELOAD)

    async def _stop_when_asked(self, process: trio.Process, limit_s: float, waiting: trio.CancelScope) -> None:
        assert process.stdin is not None
        await self._stop.wait()
        await process.stdin.aclose()
        await trio.sleep(limit_s)
        waiting.cancel()


def _stop_limit_s(config: Config) -> float:
    """Return how long a worker may take to stop. A wait for the other owners takes no time from its last sync."""
    storing_s = _STORING_GRACE_S if config.persistence.data_dir else 0.0
    return config.network.stop_wait_s + config.network.stop_timeout_s + _KILL_GRACE_S + storing_s
