"""Celery with its defaults. As a script, it schedules COUNT tasks of SIZE bytes, and prints how many were accepted."""

import contextlib
import sys

from celery import Celery
from kombu.exceptions import OperationalError
from queue_common import URL

app = Celery("celery_backlog_app", broker=URL)


@app.task(name="mail")
def mail(number, body):
    pass


if __name__ == "__main__":
    count, size = map(int, sys.argv[1:])
    accepted = 0
    for number in range(count):
        with contextlib.suppress(OperationalError):
            mail.apply_async((number, "x" * size), countdown=86_400, retry=False)
            accepted += 1
    sys.stdout.write(str(accepted))
