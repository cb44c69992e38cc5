"""Threads that each repeat the steps of one workload through one kind of client, at a limited rate."""

import contextlib
import threading
import time
import traceback
from random import Random

import attrs

from dynacache.cli.harness.network_lab import enter
from tests.soak.clients import Endpoint
from tests.soak.history import Call, CallFailed, History


class User:
    """One client, which is replaced after `calls_per_connection` calls so that it also meets restarted nodes."""

    def __init__(self, kind, endpoint, namespace, history, random, calls_per_connection):
        self.kind = kind
        self.history = history
        self.random = random
        self.calls = []
        self.last_success = -1.0
        """When its last acknowledged call began."""
        self._connect = lambda: kind(endpoint, namespace)
        self._calls_per_connection = calls_per_connection
        self._client = None

    def can(self, operation):
        return hasattr(self.kind, operation)

    def read_level(self):
        return self.random.choice(self.kind.read_levels)

    def call(self, operation, keys, *arguments, note=None, level="quorum", decode=lambda result: result):
        """Call a method of the client. The history has `note` for its arguments, and the decoded result."""

        def attempt():
            self._client = self._client or self._connect()
            with self._client.errors():
                return decode(getattr(self._client, operation)(*arguments))

        def send():
            for delay_s in self.kind.retry_delays_s if self.kind.retried_errors else ():
                try:
                    return attempt()
                except CallFailed as failure:
                    # If the node had run the command before it closed the connection, the checks would find it twice.
                    if failure.name not in self.kind.retried_errors or not self.history.is_in_graceful_restart():
                        raise
                time.sleep(delay_s)
            return attempt()

        call = self.history.record(Call(self.kind.name, operation, keys, note, level), send)
        self.calls.append(call)
        if call.acknowledged:
            self.last_success = call.began
        if len(self.calls) % self._calls_per_connection == 0:
            self.close()
        return call

    def close(self):
        if self._client is not None:
            self._client.close()
            self._client = None


@attrs.define
class Load:
    """All users of a run."""

    endpoint: Endpoint
    history: History
    random: Random
    users: dict[User, object] = attrs.field(factory=dict)
    """With the workload of each."""
    crashes: list[str] = attrs.field(factory=list)
    _threads: dict[User, threading.Thread] = attrs.field(factory=dict)
    _stopping: threading.Event = attrs.field(factory=threading.Event)

    def user(self, workload, kind, calls_per_connection=200):
        random = Random(self.random.random())
        user = User(kind, self.endpoint, workload.namespace, self.history, random, calls_per_connection)
        self.users[user] = workload
        return user

    def start(self, workload, kind, steps_per_s, network=None, **options):
        """`network` is the network namespace of the user, if it is not this thread's."""
        user = self.user(workload, kind, **options)
        thread = threading.Thread(target=self._repeat, args=(workload, user, steps_per_s, network), daemon=True)
        self._threads[user] = thread
        thread.start()

    def _repeat(self, workload, user, steps_per_s, network):
        try:
            if network is not None:
                enter(network)
            with contextlib.closing(user):
                while not self._stopping.wait(user.random.uniform(0, 2 / steps_per_s)):
                    workload.step(user)
        except Exception:
            self.crashes.append(traceback.format_exc())

    def all_succeeded_since(self, moment):
        return all(user.last_success > moment for user in self._threads)

    def stop(self):
        self._stopping.set()
        for thread in self._threads.values():
            thread.join()

    def calls_of(self, workload):
        return [call for user, own in self.users.items() if own is workload for call in user.calls]
