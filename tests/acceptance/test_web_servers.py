"""A web application serves correct answers through the restart of one node and of the whole cluster."""

import contextlib
import http.client
import json
import signal
import sys
from collections import Counter

import pytest

from dynacache.cli.harness.processes import ProcessGroup
from tests.acceptance.cluster import running_cluster
from tests.acceptance.traffic import traffic
from tests.acceptance.web_app import profile
from tests.processes.nodes import HOST, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

SERVERS = {
    "gunicorn": ("{app}:wsgi() --preload --workers 2 --threads 4 --no-control-socket --bind {host}:{port}", 2),
    "uvicorn": ("{app}:asgi --lifespan on --no-access-log --host {host} --port {port}", 1),
}
"""Arguments and number of worker processes."""
NOT_RETRIED = {"visit", "enqueue", "dequeue"}
EVERYTHING = NOT_RETRIED | {"save", "profile", "visits"}
FAILED = object()


class User:
    """The only writer of one profile and one counter. The job queues are shared by all users."""

    def __init__(self, name, port):
        self.name, self.port = name, port
        self.round = self.saved = self.least_visits = self.most_visits = 0
        self.may_fail, self.may_lose_data = set(), False
        self.jobs, self.pids = [], set()

    def request(self, action):
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=60)) as connection:
            connection.request("POST", f"/{action}/{self.name}/{self.round}")
            response = connection.getresponse()
            body = response.read()
        assert response.status == 200 or (response.status == 503 and action in self.may_fail), (action, body)
        answer = json.loads(body)
        self.pids.add(answer["pid"])
        return answer["result"] if response.status == 200 else FAILED

    def browse(self):
        self.round += 1
        if self.request("save") is not FAILED:
            self.saved = self.round
        allowed = [profile(self.name, revision) for revision in range(self.saved, self.round + 1)]
        assert self.request("profile") in allowed + ([None, FAILED] if self.may_lose_data else [])

        self.most_visits += 1
        self.least_visits += self.request("visit") is not FAILED
        if (visits := self.request("visits")) is not FAILED:
            assert (0 if self.may_lose_data else self.least_visits) <= visits <= self.most_visits

        self.request("enqueue")
        self.jobs.append(self.request("dequeue"))


def browsing(users, may_fail=(), may_lose_data=False):
    for user in users:
        user.may_fail, user.may_lose_data, user.jobs = may_fail, may_lose_data, []
    return traffic([user.browse for user in users])


def check_healthy(users):
    """No request fails, every visit counts once, and every job is given out once."""
    for user in users:
        user.may_fail = ()
        user.least_visits = user.most_visits = user.request("visits")
    with browsing(users):
        pass
    jobs = Counter(job for user in users for job in user.jobs)
    assert None not in jobs
    assert set(jobs.values()) == {1}, jobs.most_common(3)


@pytest.mark.parametrize("server", SERVERS)
def test_application_survives_node_and_cluster_restarts(server, tmp_path, monkeypatch):
    with running_cluster(tmp_path) as cluster, ProcessGroup(stop_timeout_s=40) as group:
        monkeypatch.setenv("CACHE_ADDRESSES", " ".join(cluster.addresses))
        [port], (arguments, workers) = free_ports(1), SERVERS[server]
        arguments = arguments.format(app="tests.acceptance.web_app", host=HOST, port=port)
        web = group.start(server, [sys.executable, "-m", server, *arguments.split()])
        until(lambda: f"http://{HOST}:{port}" in web.said() or not web.running, 60, f"{server} listens")
        assert web.running, web.said()
        users = [User(f"user{n}", port) for n in range(8)]
        with browsing(users):  # the first calls after the fork are concurrent
            pass

        with browsing(users, may_fail=NOT_RETRIED):
            cluster.stop(0, how=signal.SIGKILL)
            cluster.start(0)
        check_healthy(users)

        with browsing(users, may_fail=EVERYTHING, may_lose_data=True):
            cluster.stop(0, 1, 2, how=signal.SIGKILL)
            cluster.start(0, 1, 2)
        check_healthy(users)

        assert len({pid for user in users for pid in user.pids}) == workers, "a worker was replaced"
        group.stop()
        assert web.process.returncode in (0, -signal.SIGTERM), web.said()
        assert "Traceback" not in web.log.read_text()
