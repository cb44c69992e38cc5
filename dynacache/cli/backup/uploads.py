"""Uploads to S3, with a checksum that the server accepts.

A bucket with Object Lock refuses an upload without a checksum, and no checksum works everywhere. Some S3-compatible
servers refuse ``x-amz-checksum-sha256``, or ignore it and demand ``Content-MD5``. Amazon's directory buckets refuse
``Content-MD5``. Their errors have nothing in common, so the first upload tries each in turn.
"""

import base64
import enum
import hashlib
import re
from collections.abc import Callable
from typing import Any, Final

import attrs

_REFUSAL: Final = re.compile(r"status code: (?!408|429)(4\d\d|501)")
"""An answer that a retry would not change. obstore would retry 501, Not Implemented, like any server error."""


class Checksum(enum.Enum):
    """What an upload carries, in order of preference."""

    SHA256 = enum.auto()
    MD5 = enum.auto()
    NONE = enum.auto()


class UploadRefused(OSError):
    """The server refused an upload whatever its checksum. ``errors`` has the error of each attempt."""

    def __init__(self, errors: list[str]) -> None:
        super().__init__(*errors[:1])
        self.errors = errors


@attrs.define
class Uploader:
    """Writes objects. ``open_store`` returns an obstore store, and takes ``retries``, ``headers`` and its settings."""

    open_store: Callable[..., Any]
    _checksum: Checksum | None = attrs.field(default=None, init=False)
    _store: Any = attrs.field(default=None, init=False)

    def put(self, path: str, content: bytes) -> None:
        """Write an object. Raises ``UploadRefused`` or an error of obstore."""
        if self._checksum is None:
            self._put_first(path, content)
            return
        if self._store is None or self._checksum is Checksum.MD5:  # obstore sets headers only for a whole store
            self._store = self._open(self._checksum, content, retries=True)
        self._store.put(path, content, use_multipart=False)

    def _put_first(self, path: str, content: bytes) -> None:
        """Try each checksum once. If the server is only unavailable, retry with one that it has not refused."""
        errors = {}
        for checksum in Checksum:
            error = self._try(checksum, path, content, retries=False)
            if error is None:
                return
            errors[checksum] = error
        for checksum in Checksum:
            if _REFUSAL.search(errors[checksum]):
                continue
            error = self._try(checksum, path, content, retries=True)
            if error is None:
                return
            if not _REFUSAL.search(error):
                raise OSError(error)
            errors[checksum] = error
        raise UploadRefused(list(errors.values()))

    def _try(self, checksum: Checksum, path: str, content: bytes, *, retries: bool) -> str | None:
        """Upload and keep the checksum for later uploads, or return the error."""
        from obstore.exceptions import BaseError

        try:
            self._open(checksum, content, retries=retries).put(path, content, use_multipart=False)
        except (BaseError, OSError) as error:
            return str(error)
        self._checksum = checksum
        return None

    def _open(self, checksum: Checksum, content: bytes, *, retries: bool) -> Any:
        if checksum is Checksum.SHA256:
            return self.open_store(retries=retries, checksum_algorithm="SHA256")
        if checksum is Checksum.MD5:
            digest = hashlib.md5(content, usedforsecurity=False).digest()
            return self.open_store(retries=retries, headers={"Content-MD5": base64.b64encode(digest).decode()})
        return self.open_store(retries=retries)
