"""Settings that namespaces are given in a run.

What: ``first_of`` returns those with which a namespace begins, ``change_of`` those of one later change.

Invariant: what settings are about has to be in the run, so that a run without lives, or without subscribers, has no
settings that concern them. What came later is drawn from a stream of its own, so that a run without it is as it was.
"""

from typing import Any

from ..options import Options
from .draws import Stream

__all__ = ["change_of", "first_of"]

_POLICIES = ("", "s3fifo", "lru", "lfu", "ttl", "random")
_FIRST_SHARE = 0.7
"""Share of the namespaces that begin as last_write_wins, where there are any."""


def first_of(options: Options, stream: Stream) -> dict[str, Any]:
    """Return the settings with which a namespace begins; empty for the defaults."""
    if not options.last_write_wins or not stream.chance(_FIRST_SHARE):
        return {}
    return {"mode": "last_write_wins"}


def change_of(options: Options, name: str, stream: Stream, wide: Stream) -> dict[str, Any]:
    """Return some settings that a namespace is to have from now on; ``wide`` draws what only some runs choose."""
    settings: dict[str, Any] = {}
    if options.ttl_share:
        drawn: dict[str, Any] = {
            "default_ttl_ms": stream.choice([0, 2_000, 8_000]),
            "maximum_ttl_ms": stream.choice([0, 8_000, 20_000]),
            "sliding": stream.chance(0.7),
        }
        settings |= {option: value for option, value in drawn.items() if stream.chance(0.4)}
    if options.eviction != "noeviction" and name:
        drawn = {"memory_share": stream.choice([0.0, 0.1, 0.3]), "eviction": stream.choice(_POLICIES)}
        settings |= {option: value for option, value in drawn.items() if stream.chance(0.5)}
    if options.subscribers:
        settings["key_events"] = stream.chance(0.9)
    settings = settings or {"default_read_level": stream.choice(["", "one", "quorum"])}
    return settings | _wide(options, wide)


def _wide(options: Options, stream: Stream) -> dict[str, Any]:
    """Return what is said of concurrent writes, of levels and of compression."""
    drawn: dict[str, Any] = {}
    if options.last_write_wins:
        drawn["mode"] = stream.choice(["last_write_wins", "last_write_wins", "causal"])
    if options.unnamed_share:
        drawn["default_read_level"] = stream.choice(["", "one", "quorum", "strict_quorum", "all"])
        drawn["default_write_level"] = stream.choice(["", "one", "quorum", "strict_quorum", "all"])
    if options.compressing:
        drawn["compression"] = stream.choice(["zstandard", "zstandard", ""])
    return {option: value for option, value in drawn.items() if stream.chance(0.6)}
