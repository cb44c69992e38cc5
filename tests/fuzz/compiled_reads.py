"""Gives mutated requests to the compiled read for some seconds. ``just fuzz`` runs it under AddressSanitizer.

Python must accept whatever it takes, and give the same replies. Bad input therefore gets Python's error.
"""

import sys
import time
from array import array
from random import Random

from dynacache.common.wire.codec import LENGTH_BYTES
from dynacache.common.wire.messages import SET
from dynacache.core.node.direct.reads import MANY_ROOM_BYTES
from tests.server.compiled.rig import NAMES, SPACES, Rig, draw_command, draw_frame

_NOTABLE = b"\0\1\x7f\x80\x90\x91\x9f\xc0\xc2\xc4\xc5\xc6\xcc\xcf\xd0\xdc\xdd\xff*$-0129\r\n{"


def mutated(random: Random, request: bytes, *, is_frame: bool) -> bytes:
    data = bytearray(request)
    for _ in range(random.randrange(4)):
        at = random.randrange(min(len(data), random.choice([30, 3000])) + 1)
        choices = random.choice([_NOTABLE, range(256)])
        data[at : at + random.choice([0, 1, 1, 1, 2, len(data)])] = random.choices(choices, k=random.randrange(3))
    if is_frame and random.random() < 0.8:
        data[:LENGTH_BYTES] = len(data[LENGTH_BYTES:]).to_bytes(LENGTH_BYTES)
    return bytes(data) * (50 if random.random() < 0.005 else random.randint(1, 2))


def check(rig: Rig, data: bytes, room_bytes: int) -> bool:
    """Return whether the compiled read took anything."""
    exact = array("B", [0]) * len(data)  # unlike bytes, it has no spare byte behind its end
    memoryview(exact)[:] = data
    replies, taken = rig.compiled(exact, room_bytes=room_bytes)
    assert len(replies) <= room_bytes
    assert replies == (rig.interpreted(data[:taken]) if taken else b""), data.hex()
    assert rig.is_between_requests(), data.hex()
    return taken > 0


def main(seconds: float) -> None:
    random, rig = Random(1), Rig()
    for _ in range(80):
        rig.write(random)
    rig.cluster.ask("n1", [SET, NAMES[0], 1, bytes(20_000)])  # enough to fill the whole output
    count = answered = 0
    end_s = time.process_time() + seconds
    while time.process_time() < end_s:
        is_frame = random.random() < 0.6
        rig.connect(None if is_frame else random.choice(SPACES), random.choice([2, 3]))
        request = draw_frame(random) if is_frame else draw_command(random)
        for _ in range(30):
            room_bytes = random.randrange(300) if random.random() < 0.2 else MANY_ROOM_BYTES
            answered += check(rig, mutated(random, request, is_frame=is_frame), room_bytes)
            count += 1
    assert answered
    sys.stdout.write(f"{count} inputs, {answered} answered, no failure\n")


if __name__ == "__main__":
    main(float(sys.argv[1]))
