"""The ``secret_file`` of a client.

It is read for each new connection, and a connection is replaced once the file has another secret. A file may be
replaced before the nodes accept its new secret, so a connection that is refused tries the earlier ones.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

import attrs

from dynacache.client.settings import Settings
from dynacache.common.text_files import read_text
from dynacache.common.wire.credentials import secret_in
from dynacache.errors import InvalidRequest

_SECRETS_LIMIT: Final = 3


@attrs.define(eq=False, repr=False)
class SecretFile:
    """A file in the format of a node's ``--secret-file``."""

    _path: Path
    _secrets: tuple[str, ...] = ()
    """The last few secrets or tokens that it has held, newest first."""

    def read(self) -> None:
        """Take the secret from the file. Raises InvalidRequest."""
        secret = secret_in(read_text(self._path, f"secret_file: cannot read {self._path}", InvalidRequest))
        if not secret:
            raise InvalidRequest(f"secret_file: {self._path} is empty, expected a secret or token on its first line")
        self._secrets = tuple(dict.fromkeys([secret, *self._secrets]))[:_SECRETS_LIMIT]

    def secrets(self) -> tuple[str, ...]:
        """Read the file again if possible, and return the secrets to try, in order."""
        with contextlib.suppress(InvalidRequest):
            self.read()
        return self._secrets


def with_secret_file(settings: Settings) -> Settings:
    """Return settings that take their secret from a file, if they name one. Raises InvalidRequest."""
    path = settings.secret_path
    if path is None or settings.memory is not None:
        return settings
    if not isinstance(path, str | os.PathLike) or "\0" in str(path):
        raise InvalidRequest(f"secret_file: got {type(path).__name__}, expected a path")
    if settings.secret:
        raise InvalidRequest("give only one of secret, token and secret_file")
    file = SecretFile(Path(path).absolute())
    file.read()
    return attrs.evolve(settings, secret_file=file)
