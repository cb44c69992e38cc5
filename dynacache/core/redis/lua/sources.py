"""The text of a script, and the flags on its first line."""

import hashlib
from typing import Final

from dynacache.core.redis.replies import CommandError, shown

SCRIPT_LIMIT_BYTES: Final = 512 * 1024
_NO_WRITES: Final = b"no-writes"
_FLAGS: Final = (_NO_WRITES, b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")


class Source:
    """The text of a script with its digest and flags. Its syntax has not been checked."""

    __slots__ = ("flags", "sha", "text")

    def __init__(self, text: bytes) -> None:
        """Raises CommandError if the text is too long or has an invalid shebang line."""
        if len(text) > SCRIPT_LIMIT_BYTES:
            raise CommandError(f"ERR a script can have at most {SCRIPT_LIMIT_BYTES} bytes, got {len(text)}")
        self.text = text
        self.sha = hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()
        self.flags = _parse_shebang(text) if text.startswith(b"#!") else None

    def is_read_only(self, by_command: bool) -> bool:
        """Return whether the script must not write.

        ``by_command`` is true for ``EVAL_RO``, which raises CommandError if the script's flags allow writes.
        """
        if self.flags is None:
            return by_command
        if by_command and _NO_WRITES not in self.flags:
            raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
        return _NO_WRITES in self.flags


def _parse_shebang(text: bytes) -> list[bytes]:
    """Return the flags of a first line such as ``#!lua flags=no-writes``."""
    line, has_body, _ = text.partition(b"\n")
    if not has_body:
        raise CommandError("ERR Invalid script shebang")
    engine, *options = line.split()
    if engine != b"#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {shown(engine)}")
    flags: list[bytes] = []
    for option in options:
        if not option.startswith(b"flags="):
            raise CommandError(f"ERR Unknown lua shebang option: {shown(option)}")
        names = option.removeprefix(b"flags=").split(b",")
        flags += [name for name in names if name]
    for flag in flags:
        if flag not in _FLAGS:
            raise CommandError(f"ERR Unexpected flag in script shebang: {shown(flag)}")
    return flags
