"""What a machine's processes may not do: exit, log an exception or an error, or exceed their memory limit."""

import contextlib
import json
import os
import re
from pathlib import Path

WORKERS_PER_MACHINE = 2
MEMORY_LIMIT_BYTES = 320 * 2**20
"""Of a machine. It leaves about 128 MiB for each worker."""
MEMORY_TOLERANCE = 1.05
"""docs/operations/memory.md: "The node evicts keys to stay within 5% of it"."""


def peak_bytes(pid):
    """The most resident memory that a process has ever had; 0 once it has exited."""
    try:
        found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return int(found[1]) * 1024 if found else 0


def memory_problem(share):
    return f"had a worker that used {share:.1%} of its part of --memory" if share > MEMORY_TOLERANCE else None


def event_of(line):
    """The fields of a log line, or none if it is plain text."""
    try:
        event = json.loads(line)
    except ValueError:
        return {}
    return event if isinstance(event, dict) else {}


def log_problem(line):
    """An alert is the right answer to a fault. No other error belongs to a single fault."""
    event = event_of(line)
    if not event:
        return f"printed {line}" if _EXCEPTION.search(line) else None
    is_error = event["level"] == "error" and event["event"] != "alert.raised"
    return f"logged {line}" if is_error or "traceback" in event or event["event"] in _BAD_EVENTS else None


_BAD_EVENTS = ("hint.lost", "worker.ended")
_EXCEPTION = re.compile(r"Traceback|Exception|Error|Warning")


class LogTail:
    """Reads the complete lines that a log has gained."""

    def __init__(self, path):
        self._path = path
        self._position = 0

    def lines(self):
        with self._path.open("rb") as log:
            log.seek(self._position)
            complete, newline, _ = log.read().rpartition(b"\n")
        self._position += len(complete + newline)
        return complete.decode(errors="replace").splitlines()


class Processes:
    """A machine's supervisor, and the workers that its log names."""

    def __init__(self, supervisor, is_current):
        self.supervisor = supervisor
        self.may_exit = False
        self.peak_share = 0.0
        """The most memory that a worker has used, as a share of its limit. It stays 0 for the previous release."""
        self.is_current = is_current
        self._log = LogTail(supervisor.log)
        self._worker_pids = []

    @property
    def running(self):
        return self.supervisor.running or any(map(peak_bytes, self._worker_pids))

    def signal_all(self, number):
        for pid in (self.supervisor.pid, *self._worker_pids):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def problems(self):
        lines = self._log.lines()
        self._worker_pids += [event["pid"] for event in map(event_of, lines) if event.get("event") == "worker.started"]
        problems = [log_problem(line) for line in lines]
        if not self.supervisor.running and not self.may_exit:
            problems.append(f"exited with {self.supervisor.process.returncode}: {self.supervisor.said()}")
        if self.supervisor.running and self.is_current:
            limit_bytes = (MEMORY_LIMIT_BYTES - peak_bytes(self.supervisor.pid)) / WORKERS_PER_MACHINE
            self.peak_share = max([self.peak_share, *(peak_bytes(pid) / limit_bytes for pid in self._worker_pids)])
            problems.append(memory_problem(self.peak_share))
        return list(filter(None, problems))
