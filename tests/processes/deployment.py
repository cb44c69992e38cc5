"""The pods of the Kubernetes manifests and HAProxy, each in a network namespace, with a hosts file for DNS."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys

from dynacache.common.tls.authority import Authority
from tests.processes.lab_sockets import opened_in
from tests.processes.nodes import ROOT, Caller, Process, until
from tests.processes.recipes import balancer_config, container, pod_arguments

NODES = ("n0", "n1", "n2", "n3", "n4")
MACHINES = (*NODES, "balancer", "client")
NAMESPACE = "a-team-with-a-long-name-for-its-production-caches"
SERVICE = f"dynacache.{NAMESPACE}.svc"
HEADLESS = f"dynacache-nodes.{NAMESPACE}.svc"
SECRET = "the-secret-of-this-deployment"
PORT, HTTP_PORT = 7400, 8080
_ENVIRONMENT = {"RESOLV_MULTI": "on", "DYNACACHE_CLUSTER_CHANGE_INTERVAL_S": "1"}
"""All addresses of a name in the hosts file, and a short wait between the two joins."""
# `ip netns exec` gives each process its own mounts, so these are seen by nothing else.
_WITH_HOSTS = 'mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf && exec "$@"'


def pod_of(node):
    return f"dynacache-{NODES.index(node)}"


def zone_of(node):
    return "abc"[NODES.index(node) % 3]


class Deployment:
    def __init__(self, lab, folder):
        self.lab, self.folder, self.children, self.running = lab, folder, [], {}
        self.authority = Authority.create()
        self.ca, _ = self.authority.save(folder, "ca")
        self.tls = ssl.create_default_context(cafile=self.ca)
        hosts = [f"{lab.address(node)} {pod_of(node)}.{HEADLESS} {HEADLESS}" for node in NODES]
        (folder / "hosts").write_text("\n".join([*hosts, f"{lab.address('balancer')} {SERVICE}", ""]))
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        for node in NODES:
            self._mount(node, "secret/secret", SECRET.encode())
            lab.drop_between("client", node)
        self.issue_certificate()

    def close(self):
        for child in self.children:
            child.kill()
        for child in self.children:
            with child:
                pass

    def spawn(self, machine, command, **streams):
        """Run a command on a machine, and return it with the path of its log."""
        log_path = self.folder / f"{machine}-{len(self.children)}.log"
        inside = self.lab.inside(machine, ["sh", "-c", _WITH_HOSTS, str(self.folder), *map(str, command)])
        with log_path.open("wb") as log:
            child = subprocess.Popen(inside, stderr=log, cwd=ROOT, env=os.environ | _ENVIRONMENT, **streams)
        self.children.append(child)
        return child, log_path

    def start(self, node):
        arguments = pod_arguments(pod_of(node), NAMESPACE, zone_of(node), self.folder / node)
        self.running[node] = Process(PORT, *self.spawn(node, [sys.executable, "-m", "dynacache", *arguments]))

    def start_balancer(self, haproxy):
        workers = [(node, self.lab.address(node), 0, zone_of(node) != "a") for node in NODES]
        (self.folder / "haproxy.cfg").write_text(balancer_config(workers, self.ca))
        child, log_path = self.spawn("balancer", [haproxy, "-db", "-f", self.folder / "haproxy.cfg"])

        def is_listening():
            assert child.poll() is None, log_path.read_text()
            with contextlib.suppress(OSError), opened_in(self.lab.namespace("balancer"), ("127.0.0.1", PORT)):
                return True

        until(is_listening, 60, "HAProxy listens")

    def command(self, *arguments):
        """Run a dynacache command on the client's machine, and return its JSON output."""
        secret = self.folder / "n0/etc/dynacache/secret/secret"
        options = ["--server", SERVICE, "--tls-ca", self.ca, "--secret-file", secret, "--timeout=30", "--output=json"]
        command = [sys.executable, "-m", "dynacache", *arguments, *options]
        child, log_path = self.spawn("client", command, stdout=subprocess.PIPE)
        output, _ = child.communicate(timeout=120)
        assert child.returncode == 0, log_path.read_text()
        return json.loads(output)

    def issue_certificate(self):
        """Give every pod a new certificate, and return its serial number."""
        issued = self.authority.issue("nodes", [f"*.{HEADLESS}", HEADLESS, SERVICE], 30)
        cert, key = issued.save(self.folder, "nodes")
        for node in NODES:
            for name, path in {"tls.crt": cert, "tls.key": key, "ca.crt": self.ca}.items():
                self._mount(node, f"tls/{name}", path.read_bytes())
        return issued.certificate.serial_number

    def serial_of(self, node):
        with self._connect(node, PORT) as opened:
            return int(opened.getpeercert()["serialNumber"], 16)

    def passes(self, node, probe):
        """Whether one of the manifests' probes succeeds."""
        assert self.running[node].popen.poll() is None, self.running[node].said()
        with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(SERVICE)) as connection:
            connection.sock = self._connect(node, HTTP_PORT)
            connection.request("GET", container()[probe]["httpGet"]["path"])
            return connection.getresponse().status == 200
        return False

    def await_started(self, node):
        until(lambda: self.passes(node, "startupProbe"), 120, f"{node} passes its startup probe", 0.4)

    def states(self, node):
        """Every member's liveness and place in the ring, as one node sees them."""
        assert self.running[node].popen.poll() is None, self.running[node].said()
        with contextlib.suppress(OSError, EOFError, AssertionError):
            with self._connect(node, PORT) as opened, Caller(PORT, SECRET, opened=opened) as caller:
                members = caller.report()["members"]
            return {each["node"]: (each["linked"] and each["state"], each["place"]) for each in members}
        return {}

    def await_whole(self):
        whole = {pod_of(node): ("alive", "normal") for node in NODES}
        until(lambda: all(self.states(node) == whole for node in NODES), 180, "all nodes are in the ring", 0.4)
        for node in NODES:
            self.await_started(node)

    def _connect(self, node, port):
        opened = opened_in(self.lab.namespace(node), (self.lab.address(node), port))
        return self.tls.wrap_socket(opened, server_hostname=f"{pod_of(node)}.{HEADLESS}")

    def _mount(self, node, name, content):
        path = self.folder / node / "etc/dynacache" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
