"""Gives mutated sets to the compiled reader for some seconds. ``just fuzz`` runs it under AddressSanitizer.

Python must make the same requests of whatever it accepts. They then go to the direct write, which must not raise.
"""

import sys
import time
from array import array
from random import Random

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import DELETE, SET, STAMP, WRITE_MANY
from dynacache.common.wire.requests import position
from tests.builds import compiled
from tests.fake_cluster import CLIENT
from tests.fuzz.compiled_reads import mutated
from tests.server.compiled.rig import NAMES, SPACES, Rig

SetReader = compiled("dynacache.server.compiled.sets").SetReader
_ID_AT = position(SET, "operation_id")


def draw_command(random):
    key, value = random.choice(NAMES), random.randbytes(random.choice([0, 1, 9, 10, 12_000]))
    ttl = random.choice([b"1", b"60", b"900", b"0", b"01", b"-1", b"9" * 9, b"9" * 10, b"1.5"])
    option = random.choice([b"EX", b"px", b"Ex", b"EXAT", b"NX"])
    commands = [
        (random.choice([b"SET", b"set", b"sEt", b"SETNX"]), key, value),
        (b"SET", key, value, option, ttl),
        (b"SET", key, value, option),
        (random.choice([b"SETEX", b"psetex", b"SET"]), key, ttl, value),
    ]
    return encode_command(*random.choice(commands))


def draw_frame(random, now_ms):
    key, value = qualify(random.choice(SPACES), random.choice(NAMES)), random.randbytes(3)
    single = [SET, 1, key, 1, value, 0, 0, 500, 0, 0, None, random.randbytes(2), [b"t"]]
    many = [WRITE_MANY, 2, [key], [1, value], 0, 0, 0, random.randbytes(2), None]
    delete = [DELETE, 3, key, 0, 0, 0, 0, None, random.randbytes(2)]
    delete_many = [WRITE_MANY, 4, [key], None, 0, 0, 0, random.randbytes(2), None]
    request = random.choice([single, many, delete, delete_many])
    return frame_of_messages([[STAMP, 0, now_ms, False], request][random.randrange(2) :])


def check(rig, random):
    """Try one input, and return whether the reader took it."""
    is_frame, now = random.random() < 0.4, rig.now
    rig.connect(None if is_frame else random.choice(SPACES))
    request = draw_frame(random, int(now.monotonic_s * 1000)) if is_frame else draw_command(random)
    data = mutated(random, request, is_frame=is_frame)
    exact = array("B", [0]) * len(data)  # unlike bytes, it has no spare byte behind its end
    memoryview(exact)[:] = data
    requests = SetReader().requests_of(exact, rig.session, 40)
    if not requests:
        return False
    if is_frame:
        assert repr(requests) == repr(rig.reader.feed(data)), data.hex()
    else:
        rig.session.receive(data, now.monotonic_s)
        wanted = [(kind, *fields[: _ID_AT - 2]) for kind, _, *fields in rig.session.requests]
        assert [(kind, *fields[: _ID_AT - 2]) for kind, _, *fields in requests] == wanted, data.hex()
    assert rig.is_between_requests(), data.hex()
    rig.node.direct_writes.take_sets(CLIENT, requests, None, 1000, now.monotonic_s, now.wall_ms)
    rig.node.direct_writes.end_call()
    rig.cluster.ask_many("n1", [], 0.005)
    return True


def main(seconds):
    random, rig = Random(1), Rig()
    results, end_s = [], time.process_time() + seconds
    while time.process_time() < end_s:
        results.append(check(rig, random))
    assert any(results)
    sys.stdout.write(f"{len(results)} inputs, {sum(results)} taken, no failure\n")


if __name__ == "__main__":
    main(float(sys.argv[1]))
