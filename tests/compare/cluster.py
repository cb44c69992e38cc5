"""Three nodes of one release, each in a network namespace of its own, seen as an operator sees them."""

import contextlib
import http.client
import itertools
import json
import re
import signal
import subprocess
from collections import Counter

from dynacache.cli.harness.processes import StartFailed, dynacache_command, wait_until
from tests.compare.addresses import HTTP_PORT, NATIVE_PORT, NODES, REDIS_PORT, SECRET
from tests.compare.rows import Kind

HOSTS = (*(f"n{node}" for node in NODES), "client", "sentinels")
"""A node may treat the hosts of Sentinel clients differently, so these have their own."""
_PATIENCE_S = 90
_TROUBLE = re.compile("(error|refus|fail|timeout|drop|stall|denied|evict).*_total|lost")
_GAUGES = re.compile(r"(memory_used_bytes|tombstones|hints_pending|anti_entropy_positions_in_doubt|alerts)\b")


class Cluster:
    def __init__(self, lab, group, source, record):
        self.addresses = [lab.address(HOSTS[node]) for node in NODES]
        self._lab = lab
        self._group = group
        self._source = source
        self._record = record
        self._children = {}
        self._counted = {}
        self._lines_read = Counter()
        (group.folder / "secret").write_text(SECRET)

    @property
    def pids(self):
        return [child.pid for child in self._children.values()]

    def start_all(self):
        for node in NODES:
            self.start(node)
        for node in NODES:
            self.await_data(node)

    def start(self, node):
        options = {
            "name": HOSTS[node],
            "host": self.addresses[node],
            "port": NATIVE_PORT,
            "resp-port": REDIS_PORT,
            "http-port": HTTP_PORT,
            "founders": len(NODES),
            "seed": ",".join(self.addresses[other] for other in NODES if other != node),
            "secret-file": "secret",
            "set": "cluster.partition_count=128",  # for quick refills
        }
        flags = (f"--{option}={value}" for option, value in options.items())
        command = ["env", "DYNACACHE_COMPILED=1", *dynacache_command("serve", *flags, source=self._source)]
        self._children[node] = self._group.start(HOSTS[node], self._lab.inside(HOSTS[node], command))
        self._counted[node] = Counter()

    def await_data(self, node):
        def is_complete():
            if not self._children[node].running:
                raise StartFailed(f"{HOSTS[node]} has exited: {self._children[node].said()}")
            return self._get(node, "/readyz?complete=true") is not None

        wait_until(is_complete, f"{HOSTS[node]} did not get its data", _PATIENCE_S, interval_s=0.25)

    def stop(self, node, number):
        self.record_trouble(node)
        self._children[node].process.send_signal(number)
        wait_until(lambda: not self._children[node].running, f"{HOSTS[node]} did not exit", _PATIENCE_S)

    @contextlib.contextmanager
    def paused(self, node):
        self._children[node].process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._children[node].process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def outage(self):
        """No node reaches another, but clients reach them all."""
        pairs = list(itertools.permutations(HOSTS[: len(NODES)], 2))
        for pair in pairs:
            self._lab.drop_between(*pair)
        yield
        for pair in pairs:
            self._lab.restore_between(*pair)

    def drain(self, node, option):
        """Run ``cluster drain`` through the next node."""
        server = f"--server={self.addresses[(node + 1) % len(NODES)]}:{NATIVE_PORT}"
        arguments = ("cluster", "drain", HOSTS[node], option, server, "--secret-file=secret")
        command = dynacache_command(*arguments, source=self._source)
        done = subprocess.run(command, cwd=self._group.folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise StartFailed(f"cluster drain {option} has failed: {done.stderr}")

    def record_trouble(self, node):
        """Record what a node has counted and logged since the last call."""
        counts = Counter({name: value for name, value in self._metrics(node).items() if _TROUBLE.search(name)})
        for name, amount in (counts - self._counted[node]).items():
            self._record.add(Kind.COUNTER, name, amount)
        self._counted[node] = counts
        *lines, _ = self._children[node].log.read_text().split("\n")
        for line in lines[self._lines_read[node] :]:
            entry = json.loads(line) if line.startswith("{") else {"level": "error", "event": "not JSON"}
            if entry["level"] in ("warning", "error"):
                self._record.add(Kind.LOG, f"{entry['event']} {entry.get('alert', '')}".strip())
        self._lines_read[node] = len(lines)

    def record_gauges(self, node):
        for name, value in self._metrics(node).items():
            if _GAUGES.match(name):
                self._record.add(Kind.GAUGE, name, value)

    def _metrics(self, node):
        text = self._get(node, "/metrics")
        if text is None:
            raise StartFailed(f"{HOSTS[node]} serves no metrics: {self._children[node].said()}")
        return {name: float(value) for name, value in re.findall(r"^dynacache_(.+) (\S+)$", text, re.MULTILINE)}

    def _get(self, node, path):
        """Return the body of a response with status 200, or None."""
        connection = http.client.HTTPConnection(self.addresses[node], HTTP_PORT, timeout=20)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", path, headers={"Authorization": f"Bearer {SECRET}"})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        return None
