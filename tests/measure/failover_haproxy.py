"""Compares redis-py with Sentinel and behind haproxy.cfg, in the faults of `dynacache bench --failover`.

Both clients begin at the failing host: ``python -m tests.measure.failover_haproxy [--runs N] [FAULT ...]``.
"""

import argparse
import re
import shutil
import sys

import redis

from docs.measure.failover import tabulate_runs
from dynacache.cli.bench.failover.hosts import FAILING, HOSTS
from dynacache.cli.bench.failover.our_system import Dynacache
from dynacache.cli.bench.failover.run import measure_failover
from dynacache.cli.bench.options import BenchOptions
from tests.processes.recipes import balancer_config

HAPROXY = shutil.which("haproxy") or "/usr/sbin/haproxy"


class WithBalancer(Dynacache):
    """The balancer runs beside the clients, and is in the zone of the failing host."""

    def __init__(self, hosts):
        super().__init__(hosts)
        self.port = next(hosts.ports)
        text, _, _ = balancer_config([]).partition("listen native\n")
        text = re.sub(r"bind \S+", f"bind 127.0.0.1:{self.port}", text)
        for host in HOSTS:
            http_port = next(hosts.ports)
            hosts._commands[host] = [[*each, f"--http-port={http_port}"] for each in hosts._commands[host]]
            address, port = self._resp[host]
            text += f"    server {host} {address}:{port} port {http_port}{'' if host == FAILING else ' backup'}\n"
        (hosts.folder / "haproxy.cfg").write_text(text)
        self.group = hosts._group

    def clients(self):
        self.group.start("haproxy", [HAPROXY, "-db", "-f", "haproxy.cfg"])
        balanced = redis.Redis("127.0.0.1", self.port, password=self.secret)
        balanced.ping()  # its retries wait for the balancer
        clients = dict(super().clients())
        for name in ("dynacache", "dynacache, redis-py"):
            clients.pop(name).close()
        return clients | {"dynacache, HAProxy": balanced}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("faults", nargs="*")
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=15.0)
    arguments = parser.parse_args()
    rows = []
    for seed in range(1, arguments.runs + 1):
        options = BenchOptions(seed=seed, seconds=arguments.seconds, fault=tuple(arguments.faults))
        rows += measure_failover(options, [WithBalancer]).record["failover"]
    sys.stdout.write(tabulate_runs(rows) + "\n")


if __name__ == "__main__":
    from tests.measure import failover_haproxy  # a trial's process cannot import a class of `__main__`

    failover_haproxy.main()
