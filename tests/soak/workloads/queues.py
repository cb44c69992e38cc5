"""Job queues. Every acknowledged job is delivered or still queued at the end, and no other job is.

A plain queue can lose one job to each pop whose outcome is unknown. A reliable queue moves a job to a second list with
`LMOVE` and removes it from there when it is done, so it can lose none. A job can be delivered twice only while its
queue may have two coordinators, which a planned restart must not cause.
"""

import itertools
from collections import defaultdict

from tests.soak.history import MOMENT_S, Finding, Outcome, by_key

_TAKES = ("pop", "move")


class Queues:
    def __init__(self, name, namespace, count, reliable, has_hash_tag=True):
        self.name = name
        self.namespace = namespace
        template = "{{{}:{}}}:new" if has_hash_tag else "{}:{}:new"
        self._keys = [template.format(name, number) for number in range(count)]
        self.reliable = reliable
        self._serials = itertools.count(1)

    def first_writes(self, user):
        for key in self._keys:
            for _ in range(10):
                yield self._push(user, key)

    def step(self, user):
        key = user.random.choice(self._keys)
        if not self.reliable and user.random.random() < 0.5:
            user.call("pop", [key], key)
        elif self.reliable and user.can("move"):
            move = user.call("move", [key], key, _taken(key))
            if move.acknowledged and move.result is not None:
                user.call("remove", [key], _taken(key), move.result, note=move.result)
        else:
            self._push(user, key)

    def _push(self, user, key):
        job = f"{self.name}-{next(self._serials)}".encode()
        return user.call("push", [key], key, job, note=job)

    def final_reads(self, user):
        for key in self._keys:
            for part in (key, _taken(key)):
                yield lambda key=key, part=part: user.call("jobs", [key], part, "all", note=part, level="all")

    def check(self, calls, timeline):
        for key, own in by_key(calls).items():
            yield from check_queue(key, own, timeline)


def _taken(key):
    return key.replace(":new", ":taken")


def check_queue(key, calls, timeline):
    pushes = {call.argument: call for call in calls if call.operation == "push"}
    sightings = defaultdict(list)
    for call in calls:
        if call.acknowledged and call.operation in _TAKES and call.result is not None:
            sightings[call.result].append(call)
        elif call.acknowledged and call.operation == "jobs":
            for job in call.result:
                sightings[job].append(call)
    for job, seen in sightings.items():
        push = pushes.get(job)
        if push is None or push.refused or any(call.ended < push.began for call in seen):
            yield Finding("a job was never pushed, or its push was refused", key, seen[0], detail=repr(job))
    yield from _check_repeats(key, calls, sightings, timeline)
    is_read_to_the_end = len({call.argument for call in calls if call.operation == "jobs" and call.acknowledged}) == 2
    if is_read_to_the_end:
        yield from _check_losses(key, calls, [push for job, push in pushes.items() if job not in sightings])


def _check_repeats(key, calls, sightings, timeline):
    removed = {call.argument for call in calls if call.operation == "remove" and call.acknowledged}
    # An interrupted move may take effect when its coordinator returns, although another has moved the same job.
    interrupted = [call for call in calls if call.operation == "move" and call.outcome is Outcome.UNKNOWN]
    for job, seen in sightings.items():
        takes = sorted((call for call in seen if call.operation in _TAKES), key=lambda call: call.began)
        for first, second in itertools.pairwise(takes):
            is_calm = timeline.is_calm(first) and timeline.is_calm(second)
            is_planned = timeline.is_in_graceful_restart(first) and timeline.is_in_graceful_restart(second)
            is_unreplicated = second.began < first.ended + MOMENT_S
            allowed = not is_calm and not is_planned and is_unreplicated
            yield Finding("a job was delivered twice", key, second, allowed, f"{job!r}, first at {first.began:.3f}")
        for listing in (call for call in seen if call.operation == "jobs"):
            if listing.argument == key and takes:
                yield Finding("a delivered job is still queued", key, takes[0], detail=repr(job))
            elif listing.argument == key and listing.result.count(job) > 1:
                yield Finding("a job is queued twice", key, listing, detail=repr(job))
            elif job in removed and takes:
                allowed = len(takes) > 1 or any(_may_race(call, takes[0], timeline) for call in interrupted)
                yield Finding("a finished job is still listed as taken", key, takes[0], allowed, repr(job))


def _may_race(interrupted, take, timeline):
    return interrupted.began < take.ended + MOMENT_S and take.began < timeline.recovered_from(interrupted)


def _check_losses(key, calls, unseen):
    lost = [push for push in unseen if push.acknowledged]
    pops = sum(call.operation == "pop" and call.outcome is Outcome.UNKNOWN for call in calls)
    for push in lost:
        if len(lost) <= pops:
            yield Finding("a job went to a pop whose outcome is unknown", key, push, allowed=True)
        else:
            yield Finding("an acknowledged job was lost", key, push, detail=f"{len(lost)} lost, {pops} unknown pops")
