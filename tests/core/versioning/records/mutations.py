"""Damages a record."""


def mutated(random, record):
    changed = bytearray(record)
    at = random.randrange(len(changed))
    changed[at] = random.choice([0, 1, 0xC3, 0xFF, changed[at] ^ 1, (changed[at] + 1) % 256, random.randrange(256)])
    return bytes(changed[:at] if random.random() < 0.05 and at > 45 else changed)
