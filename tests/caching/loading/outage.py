"""A client whose cache is unavailable, for tests of loads."""

import contextlib
import threading
from random import Random

from dynacache import UnavailableError
from dynacache.caching.loading.load import Load
from dynacache.caching.loading.policy import Policy
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Runtime, Sleep

LOADS = "loads"
WAITS = "waits"


class Outage(Runtime):
    closed = False
    new_event = threading.Event

    def __init__(self):
        super().__init__(contextlib.nullcontext(), Random(1))
        self.time_s = 0.0
        self.warnings = []

    def now_s(self):
        return self.time_s

    def is_loading(self, key):
        return False

    def start(self, steps):
        advance(steps)

    def warn(self, text, error, key=None):
        self.warnings.append(f"{text}: {error}")

    def call(self, key="k", **options):
        return Load(self, Requests(Options(), b"client"), key, Invoke(report), Policy(**options)).run()


def report():
    """The loader, whose results the test supplies."""


def advance(steps, result=None):
    """Run a call until it loads, waits or returns. Every request is refused."""
    try:
        step = steps.send(result)
        while not isinstance(step, Invoke | Sleep):
            for call in step:
                call.error = UnavailableError("no node answers")
                call.deadline_s = float("inf")
            step = next(steps)
    except StopIteration as end:
        return end.value
    return LOADS if isinstance(step, Invoke) else WAITS
