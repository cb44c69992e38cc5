"""The files of a backup, as ``docs/reference/backup-format.md`` specifies them.

The manifest lists every chunk with its size and SHA-256, and has a checksum of its own. Sizes are checked before
anything is decompressed. The readers raise nothing but ``DamagedBackup``.
"""

import gzip
import hashlib
import json
import zlib
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import attrs
import msgpack
from attrs.validators import and_, deep_iterable, deep_mapping, ge, instance_of, lt, matches_re

from dynacache.common.namespaces.names import check_name
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.core.backup.entries import ENTRY_LIMIT_BYTES
from dynacache.errors import InvalidRequest

FORMAT: Final = 1
MANIFEST: Final = "manifest.json"
MANIFEST_LIMIT_BYTES: Final = 32 * 1024 * 1024
CHUNK_BYTES: Final = 4 * 1024 * 1024
"""A chunk is closed at about this size, before compression."""

_CHUNK_LIMIT_BYTES: Final = 2 * ENTRY_LIMIT_BYTES
_LEVEL: Final = 3
_SAMPLES_COUNT: Final = 8
_SAMPLE_BYTES: Final = 16 * 1024
_WORTHWHILE_SHARE: Final = 0.9
_GZIP: Final = 16 + zlib.MAX_WBITS
_COUNT: Any = and_(instance_of(int), ge(0), lt(2**61))
_SIZE: Any = and_(instance_of(int), ge(1), lt(_CHUNK_LIMIT_BYTES))
_TIME_MS: Any = and_(instance_of(int), ge(0), lt(2**45))
_HEX: Any = matches_re(r"[0-9a-f]{1,64}")


class DamagedBackup(ValueError):
    """A backup cannot be read: a file is missing, corrupt or of a newer format."""


class Item(NamedTuple):
    """One key of a backup, with its packed entry."""

    namespace: str
    key: bytes
    entry: bytes


@attrs.frozen
class Chunk:
    """What the manifest says about one chunk."""

    keys: int = attrs.field(validator=_COUNT)
    size_bytes: int = attrs.field(validator=_SIZE)
    raw_bytes: int = attrs.field(validator=_SIZE)
    sha256: str = attrs.field(validator=_HEX)


@attrs.frozen
class Manifest:
    """The description of a complete backup."""

    cluster: str = attrs.field(validator=_HEX)
    started_ms: int = attrs.field(validator=_TIME_MS)
    finished_ms: int = attrs.field(validator=_TIME_MS)
    since: int = attrs.field(validator=_COUNT)
    """A hybrid timestamp below that of every write made after the backup began, on any node's clock."""
    namespaces: dict[str, dict[str, Any]] = attrs.field(
        validator=deep_mapping(lambda _, __, name: check_name(name), instance_of(dict), instance_of(dict))
    )
    """The settings of each namespace that has any."""
    chunks: tuple[Chunk, ...]
    excluded: list[str] = attrs.field(
        factory=list, validator=deep_iterable(lambda _, __, name: check_name(name), instance_of(list))
    )
    """Namespaces that were left out."""
    tokens: list[dict[str, Any]] = attrs.field(
        factory=list, validator=deep_iterable(instance_of(dict), instance_of(list)), repr=False
    )
    """The arguments of ``token_create`` for each access token: its name, rights and hash."""

    @property
    def keys(self) -> int:
        """The number of keys."""
        return sum(chunk.keys for chunk in self.chunks)

    @property
    def size_bytes(self) -> int:
        """The compressed size of all chunks."""
        return sum(chunk.size_bytes for chunk in self.chunks)


def chunk_name(index: int) -> str:
    """Return the file name of a chunk."""
    return f"chunk-{index:06}.gz"


def pack_chunk(items: Sequence[Item]) -> tuple[Chunk, bytes]:
    """Return a chunk's description and content."""
    raw = msgpack.packb(items)
    content = gzip.compress(raw, compresslevel=_LEVEL if _is_compressible(raw) else 0, mtime=0)
    return Chunk(len(items), len(content), len(raw), hashlib.sha256(content).hexdigest()), content


def _is_compressible(raw: bytes) -> bool:
    """Decide from a few samples. Values that are compressed already take gzip the longest, and gain nothing."""
    step = max(_SAMPLE_BYTES, len(raw) // _SAMPLES_COUNT)
    sample = b"".join(raw[start : start + _SAMPLE_BYTES] for start in range(0, len(raw), step))
    return len(zlib.compress(sample, _LEVEL)) < _WORTHWHILE_SHARE * len(sample)


def unpack_chunk(chunk: Chunk, content: bytes) -> list[Item]:
    """Return the items of a chunk. Their entries are still packed, and not validated."""
    if len(content) != chunk.size_bytes:
        found = f"{len(content)}" if len(content) < chunk.size_bytes else "more"
        raise DamagedBackup(f"expected {chunk.size_bytes} bytes, found {found}")
    if hashlib.sha256(content).hexdigest() != chunk.sha256:
        raise DamagedBackup("the checksum does not match")
    try:
        stream = zlib.decompressobj(_GZIP)
        raw = stream.decompress(content, chunk.raw_bytes + 1)
        if len(raw) != chunk.raw_bytes or not stream.eof or stream.unused_data:
            raise ValueError(f"expected {chunk.raw_bytes} bytes after decompression")
        items = [_item(*fields) for fields in msgpack.unpackb(raw, use_list=False)]
    except (ValueError, TypeError, InvalidRequest, zlib.error, msgpack.UnpackException) as error:
        raise DamagedBackup(f"malformed content: {str(error)[:200] or type(error).__name__}") from error
    if len(items) != chunk.keys:
        raise DamagedBackup(f"expected {chunk.keys} keys, found {len(items)}")
    return items


def _item(namespace: object, key: object, entry: object) -> Item:
    if type(key) is not bytes or not 0 < len(key) <= USER_KEY_LIMIT_BYTES or type(entry) is not bytes:
        raise ValueError(f"expected a key of 1 to {USER_KEY_LIMIT_BYTES} bytes and an entry")
    return Item(check_name(namespace), key, entry)


def pack_manifest(manifest: Manifest) -> bytes:
    """Return the content of the manifest file."""
    body = attrs.asdict(manifest)
    return json.dumps({"format": FORMAT, "sha256": _checksum(body), "backup": body}, indent=1).encode() + b"\n"


def unpack_manifest(content: bytes) -> Manifest:
    """Parse a manifest file. Fields that a later release has added are ignored."""
    try:
        document = json.loads(content)
        version = document["format"]
        if type(version) is int and version > FORMAT:
            raise DamagedBackup(f"it has format {version}, and this release reads up to {FORMAT}; upgrade dynacache")
        body = document["backup"]
        if version != FORMAT or _checksum(body) != document["sha256"]:
            raise DamagedBackup("the checksum does not match")
        chunks = tuple(Chunk(**_known(Chunk, each)) for each in body["chunks"])
        return Manifest(**_known(Manifest, body) | {"chunks": chunks})
    except DamagedBackup:
        raise
    except (ValueError, TypeError, LookupError, RecursionError, InvalidRequest) as error:
        raise DamagedBackup(f"malformed content: {error!r:.200}") from error


def _known(kind: type, fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields[name] for name in attrs.fields_dict(kind) if name in fields}


def _checksum(body: object) -> str:
    return hashlib.sha256(json.dumps(body, sort_keys=True, separators=(",", ":")).encode()).hexdigest()
