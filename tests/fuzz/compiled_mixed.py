"""Gives mutated mixes of gets and writes to the compiled splitter. ``just fuzz`` runs it under AddressSanitizer.

Whatever it accepts must decode to the same requests, with those of each key in their order.
"""

import sys
import time
from array import array
from random import Random

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import DELETE, GET, INCREMENT, SET, STAMP
from tests.builds import compiled
from tests.fuzz.compiled_reads import mutated

MixedInput = compiled("dynacache.server.compiled.mixed").MixedInput


def draw_request(random):
    key, value = b"k%d" % random.randrange(12), bytes(random.choice([0, 3, 300, 30_000]))
    requests = [
        [GET, 1, key, 0, 1_000, 0],
        [SET, 300, key, 1, value, 0, 0, random.choice([-1, 10**10]), 0, 0, None, b"id", [b"tag"]],
        [DELETE, 2, key],
        [STAMP, 0, 10**6, True],
        [INCREMENT, 3, key, 1],
    ]
    return random.choices(requests, [20, 10, 3, 3, 1])[0]


def check(splitter, random):
    """Try one input, and return whether it was split."""
    first, second = (frame_of_messages([draw_request(random) for _ in range(random.randint(1, 4))]) for _ in range(2))
    data = bytes(first) + mutated(random, second, is_frame=True)
    exact = array("B", [0]) * len(data)  # unlike bytes, it has no spare byte behind its end
    memoryview(exact)[:] = data
    frames = splitter.frames_of(exact)
    if frames is None:
        return False
    reader = FrameReader()
    sent, gets, writes = map(reader.feed, (data, *frames))
    assert gets == [each for each in sent if each[0] == GET]
    assert writes == [each for each in sent if each[0] != GET]
    for _, _, key, *_ in gets:
        assert [each for each in gets + writes if each[2] == key] == [each for each in sent if each[2] == key]
    return True


def main(seconds):
    random, splitter = Random(1), MixedInput()
    results, end_s = [], time.process_time() + seconds
    while time.process_time() < end_s:
        results.append(check(splitter, random))
    assert any(results)
    sys.stdout.write(f"{len(results)} inputs, {sum(results)} split, no failure\n")


if __name__ == "__main__":
    main(float(sys.argv[1]))
