"""Measures one case at one size."""

import itertools
import statistics
import time

import attrs

from tests.measure.costs.cases import commands_of

_ROUND_S = 0.004
_MOST_CALLS = 8
"""A round has calls for about so long, and at most so many. Redis gets as many, so its caches are equally cold."""
_MOST_ROUNDS = 5
_ENOUGH_S = 0.4
"""No round begins after this much time, with the first call and all preparations."""

_numbers = itertools.count(1)


@attrs.frozen
class Cost:
    """CPU seconds per call."""

    nodes_s: float
    client_s: float
    """Of the Python client, or 0."""
    redis_s: float
    first_s: float
    """Of the nodes, in the first call. It may build views, and counts only if there is no time for another."""


def _round(case, inputs, numbers):
    """Return the CPU seconds per call of the servers and of this process."""
    servers = inputs.servers
    calls = [case.call(inputs, number) for number in numbers]
    servers.run([words for number in numbers for words in commands_of(case.before, inputs, number)])
    servers_began_s = servers.cpu_at_rest_s()
    began_s = time.process_time()
    for call in calls:
        call()
    own_s = time.process_time() - began_s
    servers_s = servers.cpu_at_rest_s() - servers_began_s
    servers.run([words for number in numbers for words in commands_of(case.after, inputs, number)])
    return servers_s / len(calls), own_s / len(calls)


def _both(case, our_inputs, redis_inputs, count):
    numbers = list(itertools.islice(_numbers, count))
    nodes_s, client_s = _round(case, our_inputs, numbers)
    redis_s, _ = _round(case, redis_inputs, numbers)
    return nodes_s, client_s if case.python else 0, redis_s


def measure(case, our_inputs, redis_inputs):
    """Return the median of a few rounds. Raises ``Refused``."""
    for inputs in (our_inputs, redis_inputs):
        case.call(inputs, 0)  # builds what it needs
    first = _both(case, our_inputs, redis_inputs, 1)
    first_s = last_s = first[0]
    until_s = time.monotonic() + _ENOUGH_S - first_s
    rounds = []
    while len(rounds) < _MOST_ROUNDS and (time.monotonic() < until_s or (case.is_flat and not rounds)):
        count = max(1, min(_MOST_CALLS, int(_ROUND_S / last_s)))
        rounds.append(_both(case, our_inputs, redis_inputs, count))
        last_s = rounds[-1][0]
    return Cost(*map(statistics.median, zip(*rounds or [first], strict=True)), first_s)
