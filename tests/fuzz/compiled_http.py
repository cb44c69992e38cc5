"""Gives mutated HTTP requests and values to the compiled read. ``just fuzz`` runs it under AddressSanitizer.

The general path must accept whatever it takes, give the same responses, and then be between two requests.
"""

import sys
import time
from array import array
from random import Random

from dynacache.common.encoding.values import encode_value
from dynacache.common.wire.messages import SET
from dynacache.core.node.direct.reads import MANY_ROOM_BYTES
from tests.server.compiled.gateways import Caller, gateways
from tests.server.compiled.http_cases import KEYS, draw_get, draw_value, write_all
from tests.server.compiled.rig import Read

_NOTABLE = [
    *(bytes([byte]) for byte in b"\0\t\n\r :%?#/,0\x7f\x80\xff"),
    *(b"", b"\r\n", b"\r\n\r\n", b"%61", b"%6", b"x" * 8100),
    *(b"\r\ncontent-length: 0", b"\r\nContent-Length: 1", b"\r\nconnection: close", b"\r\ntransfer-encoding: chunked"),
]


def mutated(random: Random, original: bytes) -> bytes:
    data = bytearray(original)
    for _ in range(random.randint(1, 3)):
        at = random.randrange(len(data) + 1)
        if random.random() < 0.2:
            at = max(0, data.find(b"\r", at))
        piece = random.choice(_NOTABLE) if random.random() < 0.6 else random.randbytes(1)
        data[at : at + random.choice([0, 0, 0, 1, 1, 1, 2, len(data)])] = piece
    return bytes(data)


def check(read, caller: Caller, data: bytes, room_bytes: int) -> bool:
    """Return whether the compiled read took anything."""
    exact = array("B", [0]) * len(data)  # unlike bytes, it has no spare byte behind its end
    memoryview(exact)[:] = data
    now, connection = caller.nodes.cluster.now, caller.connection
    read.forget()
    output, taken = read.answer(
        exact, now.monotonic_s, now.wall_ms, connection.number, None, None, room_bytes, connection.http
    )
    read.report(None, None)
    assert len(output) <= room_bytes
    assert output == (caller.ask_general_path(data[:taken]) if taken else b""), data
    assert connection.http.is_plain(), data
    return taken > 0


def store_damaged(random: Random, caller: Caller) -> None:
    flags, payload = encode_value(draw_value(random))
    message = [SET, 1, KEYS[0], flags, mutated(random, payload)]
    caller.nodes.server.node.handle(caller.nodes.cluster.now, [(caller.connection.number, [message])])


def main(seconds: float) -> None:
    random = Random(1)
    count = answered = 0
    with gateways(1) as nodes:
        caller, read = Caller(nodes), Read(nodes.server.node.direct)
        end_s = time.process_time() + seconds
        while time.process_time() < end_s:
            write_all(random, nodes)
            for _ in range(20):
                request = draw_get(random)
                caller.ask_python(request)  # teaches its shape
                for _ in range(30):
                    room_bytes = random.randrange(700) if random.random() < 0.2 else MANY_ROOM_BYTES
                    answered += check(read, caller, mutated(random, request * random.randint(1, 2)), room_bytes)
                store_damaged(random, caller)
                answered += check(read, caller, caller.get(KEYS[0].decode()), MANY_ROOM_BYTES)
                count += 31
    assert answered
    sys.stdout.write(f"{count} inputs, {answered} answered, no failure\n")


if __name__ == "__main__":
    main(float(sys.argv[1]))
