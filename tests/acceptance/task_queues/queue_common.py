"""What the three applications share. Each is a worker's module, and a producer when it is run as a script."""

import json
import os
import sys
from pathlib import Path

URL = os.environ["QUEUE_URL"]
WAIT_S = 60


def work(number):
    """Record a task's run outside the cache, and return its result."""
    with Path(os.environ["QUEUE_RUNS"]).open("a") as runs:
        runs.write(f"{number}\n")
    return number * 2


def produce(send, result, **others):
    """Obey one line of standard input at a time, and answer each with a line."""

    def results(numbers):
        return [result(each) for each in [send(number) for number in numbers]]

    def sent(numbers):
        accepted = []
        for number in numbers:
            try:
                send(number)
            except Exception as error:
                sys.stderr.write(f"{number}: {error!r}\n")
            else:
                accepted.append(number)
        return accepted

    actions = {"results": results, "sent": sent, **others}
    for line in sys.stdin:
        action, numbers = json.loads(line)
        sys.stdout.write(json.dumps(actions[action](numbers)) + "\n")
        sys.stdout.flush()
