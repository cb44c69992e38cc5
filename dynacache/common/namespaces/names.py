"""Qualified keys, which include their namespace. Clients qualify keys, and nodes look at the first byte.

- Default namespace: the key itself, or ``00 00 key`` if it begins with byte 0 or ``{``.
- Named namespace: ``00 len(name) name key``.
- Between nodes, if it has a layout: ``00 len(name)+1 name layout key``.

`qualify` is injective. Escaping ``{`` puts keys with a leading hash tag among those that begin with byte 0, so
placement need not search the others for a tag. Requests are not checked for a missing or needless escape. Such a key
is *misescaped*: `split` gives its name, but our clients reach a separate key by that name.

The *layout* is one byte: the namespace's own replication factor, plus `COLOCATED` or `SLOTTED`. It is in the key so
that a node can place the key before it knows the namespace's settings. The node that receives a request adds it
(`with_factor`), and clients never see it (`without_factor`). Every byte of a name is larger than any layout, so the
forms are unambiguous.

Names use few characters because they appear in configuration, metrics, file names and command lines. They start
with a letter or digit, so that none looks like an option.
"""

from typing import Final

from dynacache.errors import InvalidRequest

DEFAULT: Final = ""
"""The name of the default namespace."""
ZERO: Final = "0"
"""The namespace that can take the default one's place as Redis database 0."""
NAME_LIMIT: Final = 64
"""The most characters in a name."""
FACTOR_LIMIT: Final = 9
"""The largest replication factor."""
COLOCATED: Final = 16
"""Added to the factor in the layout of a namespace whose keys share one partition."""
SLOTTED: Final = 32
"""Added to the factor in the layout of a namespace that is partitioned by Redis Cluster hash slot."""
COLOCATED_LAYOUTS: Final = frozenset(range(COLOCATED, COLOCATED + FACTOR_LIMIT + 1))
SLOTTED_LAYOUTS: Final = frozenset(range(SLOTTED, SLOTTED + FACTOR_LIMIT + 1))
LAYOUTS: Final = frozenset(range(1, FACTOR_LIMIT + 1)) | COLOCATED_LAYOUTS | SLOTTED_LAYOUTS
"""The layouts that a key can name."""
MAX_LAYOUT: Final = max(LAYOUTS)
"""No namespace name has a byte this small, which is how a layout is recognized."""

NAME_LENGTH_AT: Final = 1
NAME_AT: Final = 2
"""In a key that begins with byte 0. Hot loops use these instead of `prefix_length`."""

_FIRST: Final = frozenset(b"abcdefghijklmnopqrstuvwxyz0123456789")
_OTHERS: Final = _FIRST | frozenset(b"._-")
_ESCAPE: Final = b"\x00\x00"
_ESCAPED: Final = (b"\x00", b"{")
"""The prefix of escaped keys in the default namespace."""


def check_name(name: object) -> str:
    """Return a valid namespace name, "" for the default one. Raises ``InvalidRequest``."""
    if isinstance(name, str):
        encoded = name.encode(errors="replace")
        if not name or (len(encoded) <= NAME_LIMIT and encoded[0] in _FIRST and _OTHERS.issuperset(encoded)):
            return name
    raise InvalidRequest(
        f"namespace: got {name!r:.80}, expected 1 to {NAME_LIMIT} characters from a-z 0-9 . _ -"
        " beginning with a letter or a digit"
    )


def prefix(name: str, layout: int = 0) -> bytes:
    """Return a namespace's key prefix, which is empty for the default one. Between nodes it includes the layout."""
    if not check_name(name):
        return b""
    return (
        b"\x00%c%b%c" % (len(name) + 1, name.encode(), layout) if layout else b"\x00%c%b" % (len(name), name.encode())
    )


def qualify(name: str, key: bytes) -> bytes:
    """Qualify a key or a key prefix. Raises ``InvalidRequest`` for an invalid namespace."""
    if not name:
        return _ESCAPE + key if key[:1] in _ESCAPED else key
    return prefix(name) + key


def prefix_of(qualified: bytes) -> bytes:
    """Return the namespace prefix of a key that begins with byte 0. Raises ``InvalidRequest`` if malformed."""
    size = qualified[1] if len(qualified) > 1 else 0
    name = bare(qualified[2 : 2 + size])
    if size:
        is_sound = len(qualified) > 2 + size and 0 < len(name) <= NAME_LIMIT and name[0] in _FIRST
        is_sound = is_sound and _OTHERS.issuperset(name)
    else:
        is_sound = len(qualified) > 2
    if not is_sound or qualified[0]:
        raise InvalidRequest(f"key: got {qualified!r:.80}, expected a namespace prefix and a key after the zero byte")
    return qualified[: 2 + size]


def prefix_length(qualified: bytes) -> int:
    """Return where the application's key begins. It is beyond the end of a key whose prefix is cut short."""
    if not qualified or qualified[0]:
        return 0
    return 2 + qualified[1] if len(qualified) > 1 else 2


def namespace_prefix(qualified: bytes) -> bytes:
    """Return all that precedes the application's key, without checking it."""
    return qualified[: prefix_length(qualified)]


def user_key(qualified: bytes) -> bytes:
    """Return the application's key, without checking what precedes it."""
    return qualified[prefix_length(qualified) :]


def is_in_named_namespace(qualified: bytes) -> bool:
    """Return whether a key is outside the default namespace."""
    return len(qualified) > 1 and qualified[0] == 0 and qualified[1] != 0


def is_misescaped(qualified: bytes) -> bool:
    """Return whether a key of the default namespace lacks its escape, or has a needless one."""
    if qualified[0]:
        return qualified[:1] in _ESCAPED
    return qualified[:2] == _ESCAPE and qualified[2:3] not in _ESCAPED


def check_prefix(qualified: bytes) -> None:
    """Raise ``InvalidRequest`` unless these bytes are a client's key prefix within one namespace."""
    if qualified[:1] in _ESCAPED:
        _clients(prefix_of(qualified + b"\x00"))


def split(qualified: bytes) -> tuple[str, bytes]:
    """Return (namespace, the application's key). Raises ``InvalidRequest`` for a malformed key."""
    if not qualified or qualified[0]:
        return DEFAULT, qualified
    found = _clients(prefix_of(qualified))
    return found[2:].decode(), qualified[len(found) :]


def _clients(found: bytes) -> bytes:
    """Return a client's prefix. Raises ``InvalidRequest`` if it contains a layout."""
    if bare(found[2:]) != found[2:]:
        raise InvalidRequest(f"key: got {found!r:.80}, expected a namespace prefix without a replication factor")
    return found


def namespace_of(qualified: bytes) -> str:
    """Return the namespace of a well-formed qualified key."""
    if qualified[0]:
        return DEFAULT
    return bare(qualified[2 : 2 + qualified[1]]).decode("ascii", "replace")


def bare(name: bytes) -> bytes:
    """Remove the layout from the name in a qualified key."""
    return name[:-1] if name and name[-1] in LAYOUTS else name


def layout_of(factor: int, *, colocated: bool = False, slots: bool = False) -> int:
    """Return the layout of a namespace with these settings. ``factor`` is 0 for the cluster's."""
    return factor + (COLOCATED if colocated else SLOTTED if slots else 0)


def factor_of(layout: int) -> int:
    """Return the replication factor in a layout, 0 for the cluster's."""
    return layout % COLOCATED


def is_colocated(qualified: bytes) -> bool:
    """Return whether a well-formed key has the layout of a colocated namespace."""
    return not qualified[0] and qualified[1 + qualified[1]] in COLOCATED_LAYOUTS


def is_slotted(qualified: bytes) -> bool:
    """Return whether a well-formed key has the layout of a namespace that is partitioned by hash slot."""
    return not qualified[0] and qualified[1 + qualified[1]] in SLOTTED_LAYOUTS


def with_factor(qualified: bytes, layout: int) -> bytes:
    """Insert the layout into a well-formed key or key prefix of a named namespace."""
    end = 2 + qualified[1]
    return b"\x00%c%b%c%b" % (qualified[1] + 1, qualified[2:end], layout, qualified[end:])


def without_factor(qualified: bytes) -> bytes:
    """Remove the layout from a well-formed qualified key or key prefix."""
    end = 2 + qualified[1] if len(qualified) > 2 and not qualified[0] else 0
    if not 2 < end <= len(qualified) or qualified[end - 1] not in LAYOUTS:
        return qualified
    return b"\x00%c%b%b" % (qualified[1] - 1, qualified[2 : end - 1], qualified[end:])
