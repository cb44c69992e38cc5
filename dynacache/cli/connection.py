"""Connection options, secret files and session files."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Self

import attrs
from cyclopts import Group, Parameter

from dynacache.cli.options import DURATION
from dynacache.common.parsing import format_address, parse_bool, parse_duration, parse_target
from dynacache.common.text_files import read_text
from dynacache.common.wire.credentials import is_token
from dynacache.errors import InvalidOption, InvalidRequest
from dynacache.server.credential_files import read_secret_file

if TYPE_CHECKING:
    import ssl

    from dynacache.client.io.blocking.client import Client


DEFAULT_SERVER = "127.0.0.1:7400"
_DEFAULT_TIMEOUT_S = 5.0
_GROUP = Group("Connection", sort_key=lambda *_: 1)


def _unsplit(_: object, text: str, **__: object) -> list[str]:
    """Treat an empty variable as unset. Splitting is left to `parse_target`, which knows URLs."""
    return [text] if text.strip() else []


def variable(name: str) -> Parameter:
    """Return the annotation of an option that an environment variable can set."""
    return Parameter(env_var=name, env_var_split=_unsplit)


@Parameter(name="*", group=_GROUP)
@attrs.frozen
class Connection:
    """Options of every command that connects to a cluster."""

    server: Annotated[
        tuple[str, ...],
        Parameter(
            name=["--server", "-s"],
            negative=(),
            show_default=DEFAULT_SERVER,
        ),
        variable("DYNACACHE_SERVER"),
    ] = attrs.field(default=(DEFAULT_SERVER,), repr=False)
    """Nodes as `host[:port]`, separated by commas or spaces, or a dynacache:// URL; repeatable."""

    secret_file: Path | None = None
    """File whose first line is the cluster secret. Default: DYNACACHE_SECRET_FILE, or the secret in
    DYNACACHE_SECRET."""

    token_file: Path | None = None
    """File whose first line is an access token, instead of the secret. Default: DYNACACHE_TOKEN_FILE, or the token in
    DYNACACHE_TOKEN."""

    tls: Annotated[bool, Parameter(negative=(), show_default=False), variable("DYNACACHE_TLS")] = False
    """Use TLS, and trust the system's certificate authorities unless --tls-ca is given."""

    tls_ca: Annotated[Path | None, variable("DYNACACHE_TLS_CA")] = None
    """Use TLS, and trust the certificate authorities in this file."""

    tls_cert: Annotated[Path | None, variable("DYNACACHE_TLS_CERT")] = None
    """Client certificate, for nodes that require one."""

    tls_key: Annotated[Path | None, variable("DYNACACHE_TLS_KEY")] = None
    """The private key of --tls-cert."""

    timeout: Annotated[float | None, DURATION] = None
    """Timeout of each operation, such as 2 or 250ms. Default: DYNACACHE_TIMEOUT, or 5 seconds."""

    secret: Annotated[str, Parameter(parse=False)] = attrs.field(default="", repr=False, kw_only=True)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The ``host:port`` of each node given."""
        return tuple(format_address(*address) for address in parse_target(self.server, "--server").addresses)

    @property
    def view(self) -> str | None:
        """The node to query for cluster state: the one given, or None (any node) if several were given."""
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
        if self.secret_file and self.token_file:
            raise InvalidOption("--secret-file and --token-file are mutually exclusive")
        secret = read_secret(self.secret_file) or _checked_token(read_secret(self.token_file, "--token-file"))
        url_file = Path(url.options["secret_file"]) if "secret_file" in url.options else None
        secret = secret or read_secret(url_file) or url.secret or _environment_token() or environment_secret()
        tls = self.tls or parse_bool(url.options.get("tls", False), "tls")
        tls_ca = self.tls_ca or (Path(url.options["tls_ca"]) if "tls_ca" in url.options else None)
        return attrs.evolve(self, secret=secret, timeout=timeout, tls=tls, tls_ca=tls_ca)

    def tls_context(self) -> "ssl.SSLContext | None":
        """Return the context that the options ask for. Raises InvalidOption."""
        if self.tls_key and not self.tls_cert:
            raise InvalidOption("--tls-key needs --tls-cert")
        if not (self.tls or self.tls_ca or self.tls_cert):
            return None
        from dynacache.common.tls.contexts import client_context

        return client_context(self.tls_ca, self.tls_cert, self.tls_key, InvalidOption)


@Parameter(name="*", group=_GROUP)
@attrs.frozen
class KeyConnection(Connection):
    """Options of every command that operates on keys."""

    namespace: Annotated[str | None, Parameter(name=["--namespace", "-n"])] = None
    """Namespace of the keys. Default: DYNACACHE_NAMESPACE, or the default namespace."""

    session: Annotated[Path | None, variable("DYNACACHE_SESSION")] = None
    """File that keeps a session token; created if missing. Commands that share it get read-your-writes and monotonic
    reads.
    """

    @property
    def namespace_name(self) -> str:
        """The namespace from the flag, the URL or the environment; empty for the default namespace."""
        if self.namespace is not None:
            return self.namespace
        return parse_target(self.server, "--server").namespace or os.environ.get("DYNACACHE_NAMESPACE", "")


def read_secret(path: Path | None, option: str = "--secret-file") -> str:
    """Return the first non-blank line of a secret file, or "" without a file."""
    if path is None:
        return ""
    secrets, has_comment = read_secret_file(path, option)
    if has_comment:
        print(f"dynacache: warning: {option}: the first line of {path} is used, but is a comment", file=sys.stderr)
    return secrets[0]


def _checked_token(token: str) -> str:
    if token and not is_token(token):
        raise InvalidOption("token: expected the 56 characters, starting with dct_, from `dynacache tokens create`")
    return token


def _environment_token() -> str:
    if name := os.environ.get("DYNACACHE_TOKEN_FILE"):
        return _checked_token(read_secret(Path(name), "DYNACACHE_TOKEN_FILE"))
    return _checked_token(os.environ.get("DYNACACHE_TOKEN", "").strip())


def environment_secret() -> str:
    """The secret from DYNACACHE_SECRET_FILE, else from DYNACACHE_SECRET; empty without either."""
    if name := os.environ.get("DYNACACHE_SECRET_FILE"):
        return read_secret(Path(name), "DYNACACHE_SECRET_FILE")
    return os.environ.get("DYNACACHE_SECRET", "")


def open_client(connection: Connection) -> "Client":
    """Connect to the cluster. The client is imported here to keep ``--help`` fast."""
    from dynacache.cli.demo.side_client import SideClient

    timeout = _DEFAULT_TIMEOUT_S if connection.timeout is None else connection.timeout
    secret = connection.secret or None
    return SideClient(connection.addresses, secret=secret, tls=connection.tls_context(), timeout=timeout)


@contextlib.contextmanager
def in_session(client: Any, path: Path) -> Iterator[Any]:
    """Resume the session in a token file, and save the new token on exit."""
    token = read_text(path, f"--session: cannot read {path}").strip() if path.exists() else None
    try:
        session = client.session(token)
    except InvalidRequest as error:
        raise InvalidRequest(f"--session: {path} does not contain a session token: {error}") from error
    try:
        yield session
    finally:
        try:
            path.write_text(session.token + "\n", "ascii")
        except OSError as error:
            raise InvalidOption(f"--session: cannot write {path}: {error}") from error
