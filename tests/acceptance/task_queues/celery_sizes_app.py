"""Celery tasks with large arguments and results. As a script, it sends them and prints the sizes that come back."""

import json
import sys

from celery import Celery, chord
from celery.result import AsyncResult
from queue_common import URL, WAIT_S

del AsyncResult.__del__  # It deadlocks if the garbage collector runs during a SUBSCRIBE, also on Redis.

app = Celery("celery_sizes_app", broker=URL, backend=URL)


@app.task(name="make")
def make(size):
    return "x" * size


@app.task(name="measure")
def measure(texts):
    return [len(text) for text in texts]


if __name__ == "__main__":
    sizes = {
        "result": len(make.delay(5_000_000).get(WAIT_S)),
        "argument": measure.delay(["x" * 5_000_000]).get(WAIT_S),
        "chord": chord(make.s(100_000) for _ in range(40))(measure.s()).get(WAIT_S),
    }
    sys.stdout.write(json.dumps(sizes))
