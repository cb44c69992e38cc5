"""Loads a node's secret, token and certificate files, and loads them again when they change.

A file is read once it has stayed the same between two looks, so that a write in progress is not taken for its content.
If the new content is unusable, the old stays in effect and the reason is logged.
"""

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import attrs
import trio

from dynacache.config import Config
from dynacache.entropy import wall_ms_now
from dynacache.errors import InvalidOption
from dynacache.events import Note
from dynacache.server.access import Access
from dynacache.server.credential_files import read_secrets, read_token_file
from dynacache.wire.credentials import is_token

__all__ = ["ACCEPTED_SECRETS_LIMIT", "EXPIRY_WARNING_S", "LOOK_INTERVAL_S", "Reloader"]

LOOK_INTERVAL_S: Final = 0.5
ACCEPTED_SECRETS_LIMIT: Final = 3
EXPIRY_WARNING_S: Final = 14 * 86_400
_WARNING_INTERVAL_S: Final = 3_600


def _signature(paths: Sequence[str]) -> list[object]:
    found: list[object] = []
    for path in paths:
        try:
            status = os.stat(path)
            found.append((status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
        except (OSError, ValueError):
            found.append(None)
    return found


@attrs.define(eq=False)
class _Watched:
    what: str
    paths: Sequence[str]
    load: Callable[[], None]
    loaded: list[object]
    seen: list[object]


class Reloader:
    """Keeps an `Access` in line with the files that a configuration names."""

    def __init__(self, config: Config, note: Callable[[Note], None]) -> None:
        """Load everything. Raises InvalidOption."""
        self._network, self._tls = network, tls = config.network, config.tls
        self.access = Access(note, _checked((network.secret, *network.accepted_secrets)) if network.secret else ())
        self._watched: list[_Watched] = []
        self._is_started = False
        self._warned_s = 0.0
        for what, paths, load in (
            ("secret", [network.secret_file], self._load_secrets),
            ("tokens", [network.tokens_file], self._load_tokens),
            ("certificate", [tls.cert, tls.key, tls.ca], self._load_certificate),
        ):
            if paths[0]:
                self._watched.append(_Watched(what, paths, load, _signature(paths), []))
                load()
        self._is_started = True
        self.access.apply()

    async def run(self) -> None:
        """Watch the files until cancelled."""
        while self._watched:
            await trio.sleep(LOOK_INTERVAL_S)
            self.look()

    def look(self) -> None:
        """Load the files that have changed and settled."""
        for watched in self._watched:
            before, watched.seen = watched.seen, _signature(watched.paths)
            if watched.seen == before != watched.loaded:
                watched.loaded = before
                try:
                    watched.load()
                except InvalidOption as error:
                    self.access.note(Note("credentials.rejected", {"what": watched.what, "text": str(error)}, "error"))
                else:
                    self.access.apply()
                    self.access.note(Note("credentials.reloaded", {"what": watched.what}))
        self._warn_of_expiry()

    def _load_secrets(self) -> None:
        network = self._network
        secrets = read_secrets(Path(network.secret_file), "network.secret_file") + network.accepted_secrets
        if self._is_started and secrets[0] not in self.access.secrets:
            raise InvalidOption(
                "the new cluster secret was not accepted before, so other nodes may not know it; add it to every node's"
                " file as a line `accept SECRET` first, or restart this node"
            )
        self.access.secrets = _checked(secrets)

    def _load_tokens(self) -> None:
        self.access.file_tokens = read_token_file(Path(self._network.tokens_file))

    def _load_certificate(self) -> None:
        from dynacache.security.tls.identity import NodeTls  # a node without TLS saves the memory of `cryptography`

        old = self.access.tls
        new = NodeTls.load(self._tls, self._network.advertise_host or self._network.host)
        if new.problem:
            text = f"{self._tls.cert}: {new.problem}"
            if old is not None and not old.problem and old.expires_s * 1000 > wall_ms_now():
                raise InvalidOption(text)
            self.access.note(Note("certificate.invalid", {"text": text}, "error"))
        self.access.tls, self._warned_s = new, 0.0

    def _warn_of_expiry(self) -> None:
        tls, now_s = self.access.tls, wall_ms_now() / 1000
        if tls and tls.expires_s - now_s < EXPIRY_WARNING_S and now_s - self._warned_s > _WARNING_INTERVAL_S:
            self._warned_s = now_s
            self.access.note(
                Note("certificate.expiring", {"days": round((tls.expires_s - now_s) / 86_400, 1)}, "warning")
            )


def _checked(secrets: Sequence[str]) -> tuple[str, ...]:
    distinct = tuple(dict.fromkeys(filter(None, secrets)))
    if any(map(is_token, distinct)):
        raise InvalidOption("the cluster secret is an access token, which is for clients; nodes need the secret itself")
    if len(distinct) > 1 + ACCEPTED_SECRETS_LIMIT:
        raise InvalidOption(
            f"got {len(distinct) - 1} further accepted secrets, expected at most {ACCEPTED_SECRETS_LIMIT}"
        )
    return distinct
