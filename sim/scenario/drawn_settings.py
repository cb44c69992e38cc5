"""Draws namespace settings.

A run gets only the settings that its workload exercises, such as TTL settings if it has TTLs. Optional settings use
their own random stream, so that they do not change other runs.
"""

from typing import Any

from ..options import Options
from .draws import Stream

_POLICIES = ("", "s3fifo", "lru", "lfu", "ttl", "random")
_FIRST_SHARE = 0.7
"""Share of namespaces that start as last_write_wins, in runs that use this mode."""


def first_of(options: Options, stream: Stream) -> dict[str, Any]:
    """Return the settings with which a namespace begins; empty for the defaults."""
    if not options.last_write_wins or not stream.chance(_FIRST_SHARE):
        return {}
    return {"mode": "last_write_wins"}


def change_of(options: Options, name: str, stream: Stream, wide: Stream) -> dict[str, Any]:
    """Return a change of settings. ``wide`` draws the optional ones."""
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
    """Return settings for the mode, the default levels and compression."""
    drawn: dict[str, Any] = {}
    if options.last_write_wins:
        drawn["mode"] = stream.choice(["last_write_wins", "last_write_wins", "causal"])
    if options.unnamed_share:
        drawn["default_read_level"] = stream.choice(["", "one", "quorum", "strict_quorum", "all"])
        drawn["default_write_level"] = stream.choice(["", "one", "quorum", "strict_quorum", "all"])
    if options.compressing:
        drawn["compression"] = stream.choice(["zstandard", "zstandard", ""])
    return {option: value for option, value in drawn.items() if stream.chance(0.6)}
