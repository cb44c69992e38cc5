"""`dynacache serve`: turn flags into configuration overrides and run a node."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import attrs
from cyclopts import Parameter

from dynacache.cli.connection import environment_secret, read_secret
from dynacache.cli.options import Flag, Repeated
from dynacache.errors import InvalidOption
from dynacache.parsing import parse_size

__all__ = ["ServeOptions", "serve"]


@Parameter(name="*")
@attrs.frozen(kw_only=True)
class ServeOptions:
    """The flags of `serve`. None means that a flag was not given."""

    founders: int | None = None
    """Bootstrap a new cluster with this many nodes, including this one. Ignored if a seed is already in a cluster."""
    seed: Repeated = ()
    """Seed nodes as `host[:port]`, separated by commas or spaces; repeatable."""
    host: str | None = None
    """Address to listen on. Any address but loopback requires a cluster secret. Default: 127.0.0.1."""
    port: int | None = None
    """TCP and UDP port; 0 picks a free one. Default: 7400."""
    http_port: int | None = None
    """Serve the HTTP API, metrics and dashboard on this port; 0 picks a free one. Default: off."""
    advertise_host: str | None = None
    """Address at which clients and other nodes reach this node. Default: --host."""
    join: Flag = False
    """Join the ring automatically instead of waiting for `dynacache cluster join`."""
    name: str | None = None
    """Stable node name, which determines data placement. Default: host:port."""
    zone: str | None = None
    """Failure domain. Replicas are spread across zones."""
    weight: int | None = None
    """Share of the data relative to other nodes. Default: 1."""
    memory: str | None = None
    """Limit on the resident memory of the whole process, such as 512MiB."""
    secret: str | None = attrs.field(default=None, repr=False)
    """Cluster secret. It is visible in the process list, so prefer --secret-file or DYNACACHE_SECRET."""
    secret_file: Path | None = None
    """File whose first line is the cluster secret. Default: DYNACACHE_SECRET_FILE."""
    config: Path | None = None
    """TOML configuration file."""
    setting: Annotated[Repeated, Parameter(name="--set")] = attrs.field(default=(), repr=False)
    """Set any configuration option, as section.option=value; repeatable."""

    def overrides(self) -> dict[str, object]:
        """Return the values by ``section.option``. A named flag takes precedence over ``--set``."""
        if self.secret is not None and self.secret_file is not None:
            raise InvalidOption("--secret and --secret-file are mutually exclusive")
        overrides: dict[str, object] = dict(_assignments(self.setting))
        named = {
            "cluster.founders": self.founders,
            "cluster.seeds": self.seed or None,
            "cluster.join": self.join or None,
            "network.host": self.host,
            "network.port": self.port,
            "http.port": self.http_port,
            "network.advertise_host": self.advertise_host,
            "network.name": self.name,
            "network.zone": self.zone,
            "network.weight": self.weight,
            "network.secret": read_secret(self.secret_file) or self.secret,
            "memory.limit_bytes": None if self.memory is None else parse_size(self.memory, "--memory"),
        }
        overrides |= {name: value for name, value in named.items() if value is not None}
        if "network.secret" not in overrides and (secret := environment_secret()):
            overrides["network.secret"] = secret
        return overrides


_DEFAULTS = ServeOptions()


def serve(*, options: ServeOptions = _DEFAULTS) -> int:
    """Run a node.

    Start a single node with `dynacache serve --founders 1`. SIGTERM or Ctrl-C stops it gracefully.

    Flags take precedence over environment variables (`DYNACACHE_SECTION_OPTION`), which take precedence over the
    configuration file.
    """
    from dynacache.server.server import run
    from dynacache.server.settings import load_config

    config = load_config(options.config, options.overrides())
    if config.http.port is None:
        return run(config)
    from dynacache.gateway.http.service import HttpService

    return run(config, services=[HttpService])


def _assignments(settings: Sequence[str]) -> list[tuple[str, str]]:
    pairs = []
    for number, text in enumerate(settings, 1):
        name, equals, value = text.partition("=")
        # The text is not quoted, since it may hold the secret.
        if not equals or not re.fullmatch(r"[\w-]+\.[\w-]+", name.strip()) or ".secret" in value:
            raise InvalidOption(f"--set number {number}: expected section.option=value, one option per --set")
        pairs.append((name.strip(), value.strip()))
    return pairs
