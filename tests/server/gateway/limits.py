"""Makes a real node meet the limits that it reports."""

SMALL_VALUES = ("--memory", "256MiB", "--set", "memory.value_share=0.001")
"""A collection can then take 2 MiB."""


def meet_limits(link, key="unacked"):
    """Fill a hash of database 7 until one write is refused, and have a script refused."""
    link("SELECT 7")
    for number in range(10):
        assert link("HSET", key, number, bytes(200_000)) == 1
    assert "the collection would take" in str(link("HSET", key, "last", bytes(200_000)))
    assert "exceeded its limit" in str(link("EVAL", "return string.rep('x', 2^29)", 1, "jobs"))
