"""Members for large collections."""


def members(count, size=1, start=0):
    return [(b"%d" % at).rjust(size, b"0") for at in range(start, start + count)]
