"""The states that the workers report to their supervisor, and the one state that it reports to systemd."""

import socket
from collections.abc import Iterable

import trio

from dynacache.server.systemd import MESSAGE_LIMIT_BYTES, SERVING, STOPPING, Phase, State


class WorkerStates:
    """The latest state of each worker that is still in the cluster."""

    def __init__(self, names: Iterable[str]) -> None:
        self._by_name = dict.fromkeys(names, State(Phase.STARTING, "starting"))

    async def follow(self, name: str, channel: socket.socket) -> None:
        """Take a worker's messages from a non-blocking socket, until cancelled."""
        while True:
            await trio.lowlevel.wait_readable(channel)
            self._by_name[name] = State.decode(channel.recv(MESSAGE_LIMIT_BYTES))

    def exited(self, name: str, exit_code: int) -> None:
        """Forget a worker that has left the cluster. Any other will start again."""
        if exit_code:
            self._by_name[name] = State(Phase.STARTING, f"exited with code {exit_code}")
        else:
            del self._by_name[name]

    def during_stop(self) -> State:
        """The machine waits to stop while any of its workers does."""
        waiting = (state for state in self._by_name.values() if state.phase is Phase.WAITING_TO_STOP)
        return next(waiting, STOPPING)

    def combined(self) -> State:
        """The machine has started when all its workers have. The text names one that is furthest behind."""
        states = self._by_name
        starting = [name for name, state in states.items() if state.phase is Phase.STARTING]
        idle = [name for name, state in states.items() if not state.text.startswith(SERVING)]
        warming = [name for name, state in states.items() if state.text != SERVING]
        text = f"{len(states) - len(idle)} of {len(states)} workers {SERVING}"
        if behind := starting or idle or warming:
            text += f"; {behind[0]}: {states[behind[0]].text}"
        return State(Phase.STARTING if starting else Phase.STARTED, text)
