"""Creates bootstrap cores and passes messages between them."""

from typing import Any

from dynacache.core.cluster.bootstrap.core import (
    Address,
    AskState,
    Bootstrap,
    Failed,
)
from dynacache.core.cluster.bootstrap.pacing import ASK_INTERVAL_S
from dynacache.errors import DynacacheError


def bootstrap(name: str, founders: int | None, *seeds: str, incarnation: int = 1, **more: Any) -> Bootstrap:
    """A process at `host-<name>` with the hosts of others as seeds."""
    addresses = tuple(address(seed) for seed in seeds)
    arguments: dict[str, Any] = {"founders": founders, "seeds": addresses, "incarnation": incarnation, **more}
    return Bootstrap(node_id=name, host=f"host-{name}", port=7400, **arguments)


def address(name: str) -> Address:
    """A process's address."""
    return f"host-{name}", 7400


def exchange(now_s: float, *processes: Bootstrap) -> list[AskState]:
    """Deliver everyone's due requests. Other addresses are unreachable."""
    asked = []
    for process in processes:
        for ask in process.tick(now_s):
            asked.append(ask)
            served = [other for other in processes if (other.host, other.port) == ask.address]
            if served:
                process.handle_reply(now_s, ask.address, served[0].handle_request(now_s, ask.message))
            else:
                process.handle_unreachable(now_s, ask.address, "connection refused")
    return asked


def settle(*processes: Bootstrap, start_s: float = 0.0) -> None:
    """Two seconds of exchanges."""
    for step in range(10):
        exchange(start_s + step * ASK_INTERVAL_S, *processes)


def failure(process: Bootstrap) -> DynacacheError:
    """The error that a process failed with."""
    assert isinstance(process.outcome, Failed), process.outcome
    return process.outcome.error
