"""Runs a web server for the length of a test."""

import contextlib
import os
import signal
import socket
import subprocess
import sys

from tests.processes.nodes import HOST, until


@contextlib.contextmanager
def serving(arguments, port, options):
    def listens():
        assert server.poll() is None, "the server has exited"
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    with subprocess.Popen([sys.executable, *arguments], start_new_session=True, **options) as server:
        try:
            until(listens, 120, "the server listens")
            yield f"http://{HOST}:{port}"
        finally:
            os.killpg(server.pid, signal.SIGKILL)  # with its workers
