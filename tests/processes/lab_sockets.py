"""Connects to a node in a network namespace."""

import socket
import threading

from dynacache.cli.harness.network_lab import enter


def opened_in(namespace: str, address: tuple[str, int], timeout_s: float = 5.0) -> socket.socket:
    """Connect from within a namespace; raises OSError. A socket belongs to the namespace that it was made in."""
    made: list[socket.socket] = []
    failed: list[OSError] = []

    def run() -> None:
        try:
            enter(namespace)
            made.append(socket.create_connection(address, timeout_s))
        except OSError as error:
            failed.append(error)

    # A namespace applies to one thread, so the caller's stays as it is.
    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    if failed:
        raise failed[0]
    return made[0]
