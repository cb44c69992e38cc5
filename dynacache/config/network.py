"""The ``network`` section."""

import ipaddress

import attrs

from dynacache.common.parsing import DEFAULT_PORT, parse_host
from dynacache.errors import InvalidOption


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback address."""
    if host.lower() == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _host(text: str) -> str:
    return parse_host(text, "network.host")


def _advertise_host(text: str) -> str:
    return parse_host(text, "network.advertise_host") if text else ""


def _not_empty(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(text for text in texts if text)


@attrs.frozen
class NetworkConfig:
    """Node identity, addresses, authentication and connection limits."""

    name: str = ""
    """Stable node name; ``host:port`` if empty. It determines data placement, so give a replacement machine the same
    name. A name longer than 64 bytes is shortened, and ends in a hash.
    """

    host: str = attrs.field(default="127.0.0.1", converter=_host)
    """Address to listen on, for TCP and UDP."""

    port: int = DEFAULT_PORT
    """Port to listen on; 0 picks a free one."""

    advertise_host: str = attrs.field(default="", converter=_advertise_host)
    """Address at which clients and other nodes reach this node; ``host`` if empty."""

    zone: str = ""
    """Failure domain. A key's replicas are placed in different zones where possible."""

    weight: int = 1
    """Share of the partitions relative to other nodes."""

    secret: str = attrs.field(default="", repr=False)
    """Shared secret that authenticates nodes and clients. Required unless ``host`` is a loopback address."""

    secret_file: str = ""
    """File whose first line replaces ``secret``, and whose lines ``accept SECRET`` add to ``accepted_secrets``. It is
    reloaded when it changes.
    """

    accepted_secrets: tuple[str, ...] = attrs.field(default=(), repr=False, converter=_not_empty)
    """Up to three further secrets that are accepted while the secret is rotated."""

    tokens_file: str = ""
    """TOML file with the hashes of access tokens. It is reloaded when it changes."""

    hello_timeout_s: float = 5.0
    """Time allowed for the handshake of a new connection."""

    handshake_limit: int = 512
    """Maximum connections that have not authenticated yet. One more closes the oldest from the host that has most."""

    idle_timeout_s: float = 300.0
    """Close a client connection after it has been idle this long."""

    frame_timeout_s: float = 30.0
    """Time allowed to receive the rest of a frame."""

    client_limit: int = 10_000
    """Maximum native and Redis connections. Further ones get errors, but native ones can still ask for reports."""

    turn_limit_bytes: int = 4 * 1024 * 1024
    """Maximum bytes read from all sockets per turn of the event loop, so that gossip and timers are not starved."""

    receive_bytes: int = 262_144
    """Maximum bytes read from one socket per turn."""

    client_high_water_bytes: int = 4 * 1024 * 1024
    """Stop reading from a client while more than this is waiting to be sent to it."""

    peer_high_water_bytes: int = 32 * 1024 * 1024
    """Treat a peer as unreachable, and store hints for it, when more than this is waiting to be sent to it."""

    stop_timeout_s: float = 10.0
    """Time that a stopping node has to finish its requests and hand off its hints."""

    stop_wait_s: float = 25.0
    """Before that, the longest time that it keeps serving while restarted nodes copy its data. 0 turns this off."""

    @property
    def has_secret(self) -> bool:
        """Whether clients and nodes must authenticate."""
        return bool(self.secret or self.secret_file)

    def __attrs_post_init__(self) -> None:
        """Check ranges and the rule about secrets."""
        if not 0 <= self.port <= 65_535:
            raise InvalidOption(f"network.port: got {self.port}, expected a number between 0 and 65535")
        if len(self.name) > 300 or not self.name.isprintable():
            raise InvalidOption(f"network.name: got {self.name!r}, expected at most 300 printable characters")
        if not 1 <= self.weight <= 256:
            raise InvalidOption(f"network.weight: got {self.weight}, expected a number between 1 and 256")
        if not isinstance(self.secret, str | None):
            raise InvalidOption(f"network.secret: got {type(self.secret).__name__}, expected a string")
        if not 0 <= self.stop_wait_s <= 86_400:
            raise InvalidOption(f"network.stop_wait_s: got {self.stop_wait_s}, expected 0 to 86400 seconds")
        if self.handshake_limit < 1:
            raise InvalidOption(f"network.handshake_limit: got {self.handshake_limit}, expected at least 1")
        if not self.has_secret and (self.tokens_file or self.accepted_secrets):
            raise InvalidOption("tokens and further secrets need a cluster secret; set one with --secret-file")
        if not self.has_secret and not is_loopback(self.host):
            raise InvalidOption(
                f"network.host: got {self.host!r}, but only loopback addresses are allowed without a cluster secret;"
                " set one with --secret-file, DYNACACHE_SECRET or network.secret"
            )
