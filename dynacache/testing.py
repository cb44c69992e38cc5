"""Controls the in-process nodes of ``memory://`` clients from tests. Real clusters are never affected."""

from dynacache.client.functions import forget_functions
from dynacache.client.io.memory import registry
from dynacache.client.options import Duration
from dynacache.client.settings import memory_name
from dynacache.common.parsing import parse_duration
from dynacache.errors import InvalidRequest

__all__ = ["advance", "reset"]

_ADVANCE_LIMIT_S = 100 * 365 * 86_400


def reset(url: str | None = None) -> None:
    """Remove all keys, locks and namespace settings from the node of a URL, or by default from every node.

    Existing clients and cached functions keep working, and their near caches are emptied. A function's name is
    free for another definition.
    """
    name = _name_of(url)
    registry.reset(name)
    forget_functions(name)


def advance(duration: Duration, url: str | None = None) -> None:
    """Move the clock of the node of a URL forward, or by default that of every node, so that keys and locks expire."""
    seconds = parse_duration(duration, "duration", InvalidRequest)
    if not 0 <= seconds <= _ADVANCE_LIMIT_S:
        raise InvalidRequest(f"duration: got {duration!r}, expected 0 to 100 years")
    registry.advance(_name_of(url), seconds)


def _name_of(url: str | None) -> str | None:
    name = memory_name(url)
    if name is None and url is not None:
        raise InvalidRequest("url: expected memory:// or memory://name")
    return name
