"""Loads a node's secret, token and certificate files, and reloads them when they change.

A file is read once it is unchanged between two checks, so that a partial write is not loaded. If the new content is
unusable, the old stays in effect, an alert is raised, and the file is retried periodically.
"""

import math
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import attrs
import trio

from dynacache.common.entropy import monotonic_now, wall_ms_now
from dynacache.common.wire.credentials import is_token
from dynacache.config import Config
from dynacache.core.events import Note
from dynacache.errors import InvalidOption
from dynacache.server.access import Access
from dynacache.server.credential_files import is_comment, read_secret_file, read_token_file

LOOK_INTERVAL_S: Final = 0.5
ACCEPTED_SECRETS_LIMIT: Final = 3
RETRY_INTERVAL_S: Final = 10.0
_WARNING_INTERVAL_S: Final = 3_600
_COMMENT: Final = (
    "the cluster secret is a comment or a placeholder, which anyone can guess: the first line of a secret file is the"
    " secret, whatever it says"
)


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
    retry_s: float = math.inf


class Reloader:
    """Keeps an `Access` in line with the files that a configuration names."""

    def __init__(self, config: Config, note: Callable[[Note], None]) -> None:
        """Load everything. Raises InvalidOption."""
        self._network, self._tls = network, tls = config.network, config.tls
        self.access = Access(note, _checked((network.secret, *network.accepted_secrets)) if network.secret else ())
        self.access.has_comment_secret = any(map(is_comment, self.access.secrets))
        self._expiry_warning_s = config.alerts.certificate_expiry_s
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

    @property
    def founding_refusal(self) -> InvalidOption | None:
        """Why no new cluster may have these credentials. An existing one keeps them, so that no node is locked out."""
        if not self.access.has_comment_secret:
            return None
        where = self._network.secret_file or "the secret"
        return InvalidOption(f"cannot create a cluster: {_COMMENT}; remove it from {where} and restart every founder")

    async def run(self) -> None:
        """Watch the files until cancelled."""
        if self.access.has_comment_secret:
            self.access.note(Note("secret.guessable", {"text": _COMMENT}, "error"))
        while self._watched:
            await trio.sleep(LOOK_INTERVAL_S)
            self.look()

    def look(self) -> None:
        """Load the files that have changed and settled."""
        for watched in self._watched:
            before = watched.seen
            watched.seen = _signature(watched.paths)
            if watched.seen == before and (before != watched.loaded or monotonic_now() >= watched.retry_s):
                self._reload(watched, is_retry=before == watched.loaded)
        self._warn_of_expiry()

    def reload_all(self) -> None:
        """Load every file now, changed or not, and log each outcome."""
        for watched in self._watched:
            watched.seen = _signature(watched.paths)
            self._reload(watched, is_retry=False)

    def _reload(self, watched: _Watched, *, is_retry: bool) -> None:
        access = self.access
        watched.loaded = watched.seen
        watched.retry_s = math.inf
        try:
            watched.load()
        except InvalidOption as error:
            access.rejected.add(watched.what)
            watched.retry_s = monotonic_now() + RETRY_INTERVAL_S
            if not is_retry:
                access.note(Note("credentials.rejected", {"what": watched.what, "text": str(error)}, "error"))
        else:
            access.rejected.discard(watched.what)
            access.apply()
            access.note(Note("credentials.reloaded", {"what": watched.what}))

    def _load_secrets(self) -> None:
        network = self._network
        secrets, has_comment = read_secret_file(Path(network.secret_file), "network.secret_file")
        secrets += network.accepted_secrets
        if self._is_started and secrets[0] not in self.access.secrets:
            if has_comment:
                raise InvalidOption(f"{network.secret_file} begins with a comment; its first line must be the secret")
            raise InvalidOption(
                "the new cluster secret was not accepted before, so other nodes may not know it; add it to every node's"
                " file as a line `accept SECRET` first, or restart this node"
            )
        self.access.secrets = _checked(secrets)
        self.access.has_comment_secret = has_comment or any(map(is_comment, secrets))

    def _load_tokens(self) -> None:
        self.access.file_tokens = read_token_file(Path(self._network.tokens_file))

    def _load_certificate(self) -> None:
        # a node without TLS saves the memory of `cryptography`
        from dynacache.common.tls.identity import NodeTls

        old = self.access.tls
        new = NodeTls.load(self._tls, self._network.advertise_host or self._network.host)
        if new.problem:
            text = f"{self._tls.cert}: {new.problem}"
            if old is not None and not old.problem and old.expires_s * 1000 > wall_ms_now():
                raise InvalidOption(text)
            self.access.note(Note("certificate.invalid", {"text": text}, "error"))
        self.access.tls = new
        self._warned_s = 0.0

    def _warn_of_expiry(self) -> None:
        tls = self.access.tls
        now_s = wall_ms_now() / 1000
        if tls and tls.expires_s - now_s < self._expiry_warning_s and now_s - self._warned_s > _WARNING_INTERVAL_S:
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
