"""Celery, with the cache as its broker and result backend."""

from celery import Celery, chord
from celery.result import AsyncResult
from queue_common import URL, WAIT_S, produce, work

del AsyncResult.__del__  # It deadlocks if the garbage collector runs during a SUBSCRIBE, also on Redis.

app = Celery("celery_app", broker=URL, backend=URL)
task = app.task(work, name="work")


@app.task(name="total")
def total(results):
    return sum(results)


def in_chord(numbers):
    return chord(task.s(number) for number in numbers)(total.s()).get(WAIT_S)


if __name__ == "__main__":
    produce(task.delay, lambda sent: sent.get(WAIT_S), chord=in_chord)
