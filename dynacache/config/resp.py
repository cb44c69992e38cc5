"""The ``resp`` section."""

import attrs

from dynacache.errors import InvalidOption
from dynacache.parsing import parse_host


def _host(text: str) -> str:
    return parse_host(text, "resp.host") if text else ""


@attrs.frozen
class RespConfig:
    """The listener for Redis clients."""

    port: int | None = None
    """Port to serve the Redis protocol on; 0 picks a free one. The listener is off unless this is set."""

    host: str = attrs.field(default="", converter=_host)
    """Address to serve it on; ``network.host`` if empty. Any address but loopback requires a cluster secret."""

    def __attrs_post_init__(self) -> None:
        """Check the port."""
        if self.port is not None and not 0 <= self.port <= 65_535:
            raise InvalidOption(f"resp.port: got {self.port}, expected a number between 0 and 65535")
