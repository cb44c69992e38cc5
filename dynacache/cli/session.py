"""How a command reaches the cluster: the connection options, and the client they open.

What: `Connection` holds the options that every command with a client shares; `open_client` opens the synchronous client
with them. `CacheClient` is the part of it that commands use.

Invariant: the client's module, and with it Trio, is imported only here and only when a connection is really opened, so
`dynacache --help` stays fast. Tests put another factory into `client_factory`.

Why a file for the secret: a secret on the command line can be read by everyone on the machine who lists processes.
"""

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Annotated, Any, Protocol, Self

import attrs
from cyclopts import Parameter

from dynacache.cli.converters import DURATION
from dynacache.errors import InvalidOption, InvalidRequest
from dynacache.parsing import format_address, parse_duration, parse_target
from dynacache.server.text_files import read_text

__all__ = [
    "DEFAULT_SERVER",
    "CacheClient",
    "Connection",
    "KeyConnection",
    "client_factory",
    "connected",
    "environment_secret",
    "in_session",
    "open_client",
    "read_secret",
]

DEFAULT_SERVER = "127.0.0.1:7400"
_SECRET_LIMIT_BYTES = 4096
_DEFAULT_TIMEOUT_S = 5.0


class CacheClient(Protocol):
    """What commands ask of a client; see `dynacache.Client`."""

    def get(self, key: bytes | str, default: Any = None, *, level: str | None = None) -> Any:
        """The value of a key."""

    def fetch(
        self, key: bytes | str, *, level: str | None = None, siblings: bool = False, receipt: bool = False
    ) -> Any:
        """The value with what is known about it."""

    def get_many(self, keys: Sequence[bytes | str], *, level: str | None = None) -> Mapping[Any, Any]:
        """The values that were found."""

    def set(
        self,
        key: bytes | str,
        value: Any,
        *,
        ttl: float | None = None,
        sliding: bool = False,
        only_if_absent: bool = False,
        only_if_present: bool = False,
        version: bytes | None = None,
        previous: bool = False,
        tags: Sequence[str] = (),
        level: str | None = None,
    ) -> Any:
        """Write; true when applied."""

    def set_many(self, values: Mapping[Any, Any], *, level: str | None = None) -> None:
        """Write several values."""

    def delete(self, key: bytes | str, *, level: str | None = None) -> Any:
        """Delete; true when applied."""

    def get_and_delete(self, key: bytes | str, default: Any = None, *, level: str | None = None) -> Any:
        """Delete and return what was there."""

    def append(self, key: bytes | str, value: str | bytes, *, level: str | None = None) -> int:
        """Put text behind a text; its length then."""

    def length(self, key: bytes | str, *, level: str | None = None) -> int:
        """The length of a text."""

    def range(
        self, key: bytes | str, start: int | None = None, stop: int | None = None, *, level: str | None = None
    ) -> Any:
        """A part of a text."""

    def atomic(self, *, level: str | None = None) -> Any:
        """Several writes as one."""

    def invalidate(self, key: bytes | str, *, level: str | None = None) -> Any:
        """End a value; true when there was one."""

    def invalidate_version(self, key: bytes | str, version: bytes, *, level: str | None = None) -> Any:
        """End what a version covers; true when there was something."""

    def invalidate_tag(self, tag: str, *, strict: bool = True, level: str | None = None) -> bool:
        """End what has a tag."""

    def invalidate_pattern(self, pattern: str, *, strict: bool = True, level: str | None = None) -> bool:
        """End the values of keys that match."""

    def flush(self, *, strict: bool = True, level: str | None = None) -> bool:
        """End everything."""

    def exists(self, key: bytes | str, *, level: str | None = None) -> bool:
        """Whether there is a value."""

    def touch(self, key: bytes | str, ttl: float, *, level: str | None = None) -> bool:
        """Give a value a new time to live."""

    def persist(self, key: bytes | str, *, level: str | None = None) -> bool:
        """Remove the TTL of a key."""

    def ping(self) -> bool:
        """Wait for any node to answer."""

    def increment(
        self,
        key: bytes | str,
        delta: int = 1,
        *,
        ttl: float | None = None,
        ttl_on_create: bool = False,
        level: str | None = None,
    ) -> int | float:
        """Add to a counter."""

    def report(
        self, topic: str, argument: Any = None, *, address: str | None = None, timeout: float | None = None
    ) -> Any:
        """What one node reports on a topic; `address` names the node."""

    def command(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        *,
        address: str | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Order a node to do something; `address` names the node."""

    def scan(
        self, prefix: bytes | str = b"", *, pattern: bytes | str | None = None, level: str | None = None
    ) -> Iterator[bytes]:
        """The keys with a prefix, and of a pattern."""

    def subscribe(self, prefix: bytes | str = b"", *, changes: Sequence[str] | None = None) -> Any:
        """What happens to keys with a prefix; a context manager."""

    def owners(self, key: bytes | str) -> Any:
        """Where a key lives."""

    def namespace(self, name: str) -> Any:
        """The operations on another namespace."""

    def session(self, token: str | None = None) -> Any:
        """The operations of a session."""

    def close(self) -> None:
        """Close every connection."""


def _unsplit(_: object, text: str, **__: object) -> list[str]:
    """Leave splitting a variable to `parse_target`, which knows URLs."""
    return [text] if text.strip() else []


@Parameter(name="*")
@attrs.frozen
class Connection:
    """Options of every command that talks to a cluster."""

    server: Annotated[
        tuple[str, ...],
        Parameter(name=["--server", "-s"], env_var="DYNACACHE_SERVER", env_var_split=_unsplit, negative=()),
    ] = attrs.field(default=(DEFAULT_SERVER,), repr=False)
    """Nodes as `host[:port]`, separated by commas or spaces, or a dynacache:// URL; repeatable."""

    secret_file: Path | None = None
    """File whose first line is the cluster secret. Default: DYNACACHE_SECRET_FILE, or the secret in
    DYNACACHE_SECRET."""

    timeout: Annotated[float | None, DURATION] = None
    """Timeout of each operation, such as 2 or 250ms. Default: DYNACACHE_TIMEOUT, or 5 seconds."""

    secret: Annotated[str, Parameter(parse=False)] = attrs.field(default="", repr=False, kw_only=True)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The ``host:port`` of each node given."""
        return tuple(format_address(*address) for address in parse_target(self.server, "--server").addresses)

    @property
    def view(self) -> str | None:
        """The node whose view of the cluster is asked for: the only one given, else None, for whichever answers."""
        first, *others = self.addresses
        return None if others else first

    def resolved(self) -> Self:
        """Fill in what no flag gave, from the URL and then from the environment.

        The demo and the benchmarks skip this for clusters that they start, which have no secret.
        """
        url = parse_target(self.server, "--server")
        timeout = self.timeout
        if timeout is None and (text := url.options.get("timeout") or os.environ.get("DYNACACHE_TIMEOUT")):
            timeout = parse_duration(text, "timeout")
        secret = read_secret(self.secret_file) or url.secret or environment_secret()
        return attrs.evolve(self, secret=secret, timeout=timeout)


@Parameter(name="*")
@attrs.frozen
class KeyConnection(Connection):
    """Options of every command on keys."""

    namespace: Annotated[str | None, Parameter(name=["--namespace", "-n"])] = None
    """Namespace of the keys. Default: DYNACACHE_NAMESPACE, or the default namespace."""

    session: Annotated[Path | None, Parameter(env_var="DYNACACHE_SESSION")] = None
    """File with the token of a session, made when there is none: commands with one file find what they wrote, and
    nothing older than what they read."""

    @property
    def namespace_name(self) -> str:
        """The namespace from the flag, the URL or the environment; empty for the default namespace."""
        if self.namespace is not None:
            return self.namespace
        return parse_target(self.server, "--server").namespace or os.environ.get("DYNACACHE_NAMESPACE", "")


def read_secret(path: Path | None, option: str = "--secret-file") -> str:
    """The first line of a secret file that is not blank; empty without a file. Raises InvalidOption."""
    if path is None:
        return ""
    content = read_text(path, f"{option}: cannot read {path}").encode()
    secret = content[:_SECRET_LIMIT_BYTES].strip().partition(b"\n")[0].strip()
    if not secret:
        raise InvalidOption(f"{option}: {path} is empty, expected the cluster secret")
    return secret.decode(errors="ignore")


def environment_secret() -> str:
    """The secret from DYNACACHE_SECRET_FILE, else from DYNACACHE_SECRET; empty without either."""
    if name := os.environ.get("DYNACACHE_SECRET_FILE"):
        return read_secret(Path(name), "DYNACACHE_SECRET_FILE")
    return os.environ.get("DYNACACHE_SECRET", "")


def open_client(connection: Connection) -> CacheClient:
    """Open the synchronous client; raises an error of the tree."""
    from dynacache.client.io.blocking.client import Client

    timeout = _DEFAULT_TIMEOUT_S if connection.timeout is None else connection.timeout
    client: Any = Client(connection.addresses, secret=connection.secret or None, timeout=timeout)
    opened: CacheClient = client
    return opened


client_factory: ContextVar[Callable[[Connection], CacheClient]] = ContextVar("client_factory", default=open_client)
"""What opens the client of a command."""


@contextlib.contextmanager
def connected(connection: Connection) -> Iterator[CacheClient]:
    """A client for the length of a block."""
    client = client_factory.get()(connection.resolved())
    try:
        yield client
    finally:
        client.close()


@contextlib.contextmanager
def in_session(client: CacheClient, path: Path | None) -> Iterator[CacheClient]:
    """The client as the session whose token a file holds, for the length of a block; without a file, the client itself.

    Raises InvalidOption for a file that cannot be read or written, InvalidRequest for one without a token.
    """
    if path is None:
        yield client
        return
    token = read_text(path, f"--session: cannot read {path}").strip() if path.exists() else None
    try:
        session = client.session(token)
    except InvalidRequest as error:
        raise InvalidRequest(f"--session: {path} holds no token of a session: {error}") from error
    try:
        yield session
    finally:
        try:
            path.write_text(session.token + "\n", "ascii")
        except OSError as error:
            raise InvalidOption(f"--session: cannot write {path}: {error}") from error
