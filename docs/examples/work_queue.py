"""A work queue with at-least-once delivery.

A hash holds each job until it is finished, and a list orders the jobs. A job that is not finished in time is queued
again, so it can run twice if a worker is slow. In a network partition, `take` raises `NotEnoughReplicas` on a side that
lacks a majority of the queue's owners.

Usage: python docs/examples/work_queue.py [host:port]
"""

import sys
import time
import uuid
from typing import Any

import dynacache

JOBS, QUEUE = "jobs", "queue"
LEASE_S = 60


def add(cache: dynacache.Client, work: Any, now_s: float) -> str:
    """Queue a job; return its name."""
    name = uuid.uuid4().hex
    cache.hash(JOBS).set(name, {"work": work, "queued_s": now_s})
    cache.list(QUEUE).push_right(name)
    return name


def take(cache: dynacache.Client) -> tuple[str, Any] | None:
    """Return the next job's name and work, or None if the queue is empty."""
    while (name := cache.list(QUEUE).pop_left()) is not None:
        job = cache.hash(JOBS).get(name, level="quorum")
        if job is not None:  # Otherwise it was queued twice and is finished.
            return name, job["work"]
    return None


def finish(cache: dynacache.Client, name: str) -> None:
    """Remove a finished job."""
    cache.hash(JOBS).remove(name)


def queue_again(cache: dynacache.Client, now_s: float) -> None:
    """Requeue overdue jobs. Any worker can call this periodically."""
    for name, job in cache.hash(JOBS).get_all(level="quorum").items():
        if job["queued_s"] + LEASE_S < now_s:
            cache.hash(JOBS).set(name, {**job, "queued_s": now_s})
            cache.list(QUEUE).push_right(name)


if __name__ == "__main__":
    with dynacache.Client(sys.argv[1:] or "127.0.0.1:7400") as cache:
        for number in range(3):
            add(cache, f"send letter {number}", time.time())
        while job := take(cache):
            print("doing:", job[1])
            finish(cache, job[0])
        queue_again(cache, time.time())
