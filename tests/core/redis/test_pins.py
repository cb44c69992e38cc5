"""Pins last their full time, and spare other keys."""

from dynacache.common.namespaces.names import COLOCATED, SLOTTED
from dynacache.core.redis.pins import PIN_S, Pins


def test_many_pins_rarely_divert_another_key():
    pins = Pins()
    for number in range(30_000):
        pins.add(b"written:%d" % number)
    others = [b"read:%d" % number for number in range(5_000)]
    free = [key for key in others if not pins.has(key)]
    assert len(free) > 0.995 * len(others)
    assert not pins.has_any(free)
    assert pins.has_any([*free, b"written:7"])


def test_a_pin_lasts_its_time_whenever_it_was_added():
    pins = Pins()
    keys = [b"key:%d" % step for step in range(30)]
    for step, key in enumerate(keys):
        pins.now_s = step * PIN_S / 4
        pins.add(key)
        pinned = keys[max(0, step - 3) : step + 1]
        assert list(filter(pins.has, keys)) == pinned
        assert all(pins.has_any([each]) for each in pinned)
    assert not pins.has_any(keys[:20])


def test_a_batch_finds_the_pin_of_a_colocated_namespace():
    pins = Pins(layout_of=lambda key: COLOCATED)
    pins.add(b"\0\4jobsfirst")
    assert pins.has_any([b"plain", b"\0\4jobssecond"])
    assert not pins.has_any([b"plain", b"\0\4mailfirst"])


def test_the_keys_of_a_hash_slot_are_pinned_together():
    pins = Pins(layout_of=lambda key: SLOTTED)
    pins.add(b"\0\4jobscart:{7}")
    assert all(map(pins.has, [b"\0\4jobstotal:{7}", b"\0\4jobs7"]))
    assert not pins.has_any([b"\0\4jobscart:{8}", b"\0\4mailcart:{7}"])
