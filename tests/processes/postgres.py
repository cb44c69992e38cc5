"""A private PostgreSQL server on a loopback port. It refuses to run as root, so root runs it as `nobody`."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg

from tests.processes.nodes import HOST, free_ports, until


class Postgres:
    def __init__(self, programs, folder, primary=None):
        self.programs, self.folder = programs, folder
        (self.port,) = free_ports(1)
        self.url = f"postgresql://test@{HOST}:{self.port}/postgres"
        self.options = {"cwd": folder, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        if os.getuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
            self.options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        command = [programs / "initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--locale=C", "-N"]
        if primary is not None:  # this one is its standby
            command = [programs / "pg_basebackup", "-D", "data", "-d", primary.url, "-R", "-c", "fast", "-N"]
        subprocess.run(command, check=True, **self.options)

    def start(self):
        command = [self.programs / "postgres", "-D", "data", "-h", HOST, "-p", str(self.port), "-k", "", "-F"]
        self.process = subprocess.Popen([*command, "-c", "max_prepared_transactions=2"], **self.options)
        until(self._answers, 60, "PostgreSQL accepts connections")

    def stop(self):
        """Abort all connections and exit."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait(60)

    def execute(self, statement, *parameters):
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(statement, parameters or None)
            return cursor.fetchall() if cursor.description else None

    def _answers(self):
        assert self.process.poll() is None, "PostgreSQL has exited"
        with contextlib.suppress(psycopg.OperationalError):
            return self.execute("SELECT 1")


@contextlib.contextmanager
def running_postgres(programs, primary=None):
    folder = Path(tempfile.mkdtemp(prefix="dynacache-postgres-"))  # pytest's folders are closed to other users
    try:
        server = Postgres(programs, folder, primary)
        try:
            server.start()
            yield server
        finally:
            server.stop()
    finally:
        shutil.rmtree(folder)
