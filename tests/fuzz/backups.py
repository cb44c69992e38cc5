"""The fuzz target for backup files. What the readers accept must become a record that every replica accepts."""

import contextlib
import gzip
import hashlib
import json
from functools import cache
from pathlib import Path

from dynacache.cli.backup.format import Chunk, DamagedBackup, unpack_chunk, unpack_manifest
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.backup.entries import unpack_entry
from dynacache.core.backup.records import entry_of, record_of
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest

SAMPLES = Path(__file__).resolve().parent.parent / "cli/backup/samples"
NOW = 1_700_000_000_000 << 16


@cache
def sample_files() -> dict[str, bytes]:
    """The files of the stored backup, by name."""
    return {path.name: path.read_bytes() for path in SAMPLES.glob("format-1/*/*")}


def backup_files(data: bytes) -> None:
    """A manifest, its body or a chunk behind a matching checksum, or an entry; the first byte says which."""
    with contextlib.suppress(DamagedBackup):
        (unpack_manifest, _manifest_body, _chunk, _entry)[data[0] % 4 if data else 0](data[1:])


def _manifest_body(data: bytes) -> None:
    try:
        body = json.loads(data)
        checksum = hashlib.sha256(json.dumps(body, sort_keys=True, separators=(",", ":")).encode()).hexdigest()
        content = json.dumps({"format": 1, "sha256": checksum, "backup": body}).encode()
    except (ValueError, RecursionError):
        return
    assert unpack_manifest(content).keys >= 0


def _described(raw: bytes) -> tuple[Chunk, bytes]:
    content = gzip.compress(raw, 1)
    return Chunk(raw[0] & 15, len(content), len(raw), hashlib.sha256(content).hexdigest()), content


def _chunk(raw: bytes) -> None:
    for item in unpack_chunk(*_described(raw)) if raw else ():
        _entry(item.entry)


def _entry(data: bytes) -> None:
    try:
        entry = unpack_entry(data)
    except InvalidRequest:
        return
    record = record_of(entry, None, ActorIssuer(1), NOW, NOW, packed.MAY_BE_OUTLIVED)
    assert packed.is_well_formed(packed.wire(record))
    again = entry_of(record, 0)
    assert again is not None
    assert unpack_entry(again.packed()).type_code == entry.type_code


def backup_seeds() -> list[bytes]:
    """Well-formed inputs of each kind."""
    manifest, raw = sample_files()["manifest.json"], gzip.decompress(sample_files()["chunk-000000.gz"])
    body = json.dumps(json.loads(manifest)["backup"]).encode()
    entries = [item.entry for item in unpack_chunk(*_described(raw))]
    return [b"\0" + manifest, b"\1" + body, b"\2" + raw, *(b"\3" + entry for entry in entries)]
