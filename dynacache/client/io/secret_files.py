"""The ``secret_file`` of a client.

It is read again only when a node refuses the secret. A file may be replaced before the nodes accept its new secret, and
the old one still works then.
"""

import contextlib
import os
from pathlib import Path

import attrs

from dynacache.client.settings import Settings
from dynacache.common.text_files import read_text
from dynacache.common.wire.credentials import secret_in
from dynacache.errors import InvalidRequest


@attrs.define(eq=False, repr=False)
class SecretFile:
    """A file in the format of a node's ``--secret-file``, and the secret or token that it last held."""

    _path: Path
    secret: str = ""

    def read(self) -> None:
        """Take the secret from the file. Raises InvalidRequest."""
        secret = secret_in(read_text(self._path, f"secret_file: cannot read {self._path}", InvalidRequest))
        if not secret:
            raise InvalidRequest(f"secret_file: {self._path} is empty, expected a secret or token on its first line")
        self.secret = secret

    def has_other_than(self, refused: str | None) -> bool:
        """Read the file again, and return whether there is another secret to try."""
        with contextlib.suppress(InvalidRequest):  # the caller then gets the node's refusal
            self.read()
        return self.secret != refused


def with_secret_file(settings: Settings, path: object) -> Settings:
    """Return settings that take their secret from a file, if a path is given. Raises InvalidRequest."""
    if path is None or settings.memory is not None:
        return settings
    if not isinstance(path, str | os.PathLike) or "\0" in str(path):
        raise InvalidRequest(f"secret_file: got {type(path).__name__}, expected a path")
    if settings.secret:
        raise InvalidRequest("give only one of secret, token and secret_file")
    file = SecretFile(Path(path).absolute())
    file.read()
    return attrs.evolve(settings, secret_file=file)
