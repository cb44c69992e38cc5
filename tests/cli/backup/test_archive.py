"""The files of a backup: the stored sample of each format, damage, interruptions and retention."""

import contextlib
import gzip
import hashlib
import json
import stat
from pathlib import Path
from random import Random

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.cli.backup import archive as archive_module
from dynacache.cli.backup.archive import ABANDONED_MS, FULLER_KEPT_MS, Archive, new_id
from dynacache.cli.backup.format import FORMAT, MANIFEST, Chunk, DamagedBackup, Item, Manifest, pack_chunk, unpack_chunk
from dynacache.cli.backup.targets import Folder, open_target
from dynacache.core.backup.entries import PLAIN, Entry, Value
from dynacache.errors import InvalidOption
from tests.cli.backup.fakes import CONTENTS, KEY_COUNT, Memory, VirtualClient, contents
from tests.fuzz.backups import SAMPLES, backup_files, sample_files

ITEM = Item("", b"key", Entry(PLAIN, 0, [Value()]).packed())


def describe(chunks):
    return Manifest("c1", 0, 0, 0, {}, chunks)


def problems(archive):
    found = archive.latest()
    if found is None or found.manifest is None:
        return [found.problem if found else "incomplete"]
    return archive.verify(found.id, found.manifest, lambda _: None)


@pytest.mark.parametrize("version", range(1, FORMAT + 1))
def test_the_stored_backup_of_each_format_is_restored(version):
    archive = Archive(Folder(SAMPLES / f"format-{version}"))
    found, cache = archive.latest(), VirtualClient(1, now_s=200.0)
    assert problems(archive) == []
    assert cache.restore((archive, found.id, found.manifest)) == {"restored": KEY_COUNT}
    assert contents(cache) == CONTENTS
    assert cache.ttl("{user:7}:cart") > 0


@given(st.data())
def test_a_cut_or_corrupt_file_is_detected_or_means_the_same(data):
    files, backup_id = sample_files(), new_id(0)
    name = data.draw(st.sampled_from(sorted(files)))
    content = files[name]
    at = data.draw(st.integers(0, len(content) - 1))
    flipped = content[:at] + bytes([content[at] ^ data.draw(st.integers(1, 255))]) + content[at + 1 :]
    damaged = data.draw(
        st.sampled_from([content[:at], flipped, content[:at] + content[at + 1 :], content + b"x", None])
    )
    intact = Archive(Memory({(backup_id, each): value for each, value in files.items()}))
    archive = Archive(Memory(intact.target.content | {(backup_id, name): damaged}))
    if not problems(archive):  # only white space of the manifest has changed
        assert name == MANIFEST
        assert archive.latest() == intact.latest()


@given(st.data())
def test_damage_behind_a_matching_checksum_is_refused_or_gives_a_sound_record(data):
    raw = bytearray(gzip.decompress(sample_files()["chunk-000000.gz"]))
    for _ in range(data.draw(st.integers(1, 3))):
        raw[data.draw(st.integers(0, len(raw) - 1))] = data.draw(st.integers(0, 255))
    backup_files(b"\x02" + raw)


def test_a_chunk_is_not_decompressed_beyond_its_stated_size():
    bomb = gzip.compress(bytes(5_000_000))
    with pytest.raises(DamagedBackup, match="expected 10 bytes after decompression"):
        unpack_chunk(Chunk(1, len(bomb), 10, hashlib.sha256(bomb).hexdigest()), bomb)


def test_a_newer_format_is_named_and_not_passed_over_for_an_older_backup():
    archive = Archive(Memory())
    archive.write(new_id(1), [ITEM], describe)
    archive.target.put(new_id(2), MANIFEST, json.dumps({"format": FORMAT + 1}).encode())
    archive.target.put(new_id(3), "chunk-000000.gz", b"unfinished")
    assert [archive.look(each).state for each in archive.ids()] == ["complete", "unreadable", "incomplete"]
    assert "upgrade dynacache" in archive.latest().problem


@attrs.define
class Dying(Memory):
    """Fails from some change on, as if the process had been killed."""

    changes_left: int = 0

    def put(self, directory, name, content):
        self._spend()
        super().put(directory, name, content)

    def delete(self, directory, name):
        self._spend()
        super().delete(directory, name)

    def _spend(self):
        self.changes_left -= 1
        if self.changes_left < 0:
            raise OSError("gone")


@pytest.mark.parametrize("changes", range(4, 13))
def test_whenever_it_stops_every_backup_with_a_manifest_is_whole_and_one_exists(monkeypatch, changes):
    monkeypatch.setattr(archive_module, "CHUNK_BYTES", 1)
    archive = Archive(Dying(changes_left=changes))
    with contextlib.suppress(OSError):
        for backup_id in (new_id(1), new_id(2)):
            archive.write(backup_id, [ITEM] * 3, describe)
            archive.prune(1, backup_id, 2 * ABANDONED_MS)
    complete = [each for each in map(archive.look, archive.ids()) if each.manifest]
    assert complete
    assert all(each.manifest.keys == 3 and not archive.verify(each.id, each.manifest, int) for each in complete)


@pytest.mark.parametrize("payload", [bytes(100_000), Random(1).randbytes(100_000)], ids=["zeros", "random"])
def test_a_chunk_is_compressed_only_if_that_saves_space(payload):
    items = [Item("", b"key", payload)]
    chunk, content = pack_chunk(items)
    assert unpack_chunk(chunk, content) == items
    assert (payload[:1_000] in content) == any(payload)


def test_chunks_keep_their_order(monkeypatch):
    monkeypatch.setattr(archive_module, "CHUNK_BYTES", 1)
    archive = Archive(Memory())
    items = [ITEM._replace(key=b"%d" % number) for number in range(20)]
    manifest = archive.write("id", items, describe)
    assert [archive.read("id", index, chunk) for index, chunk in enumerate(manifest.chunks)] == [
        [each] for each in items
    ]


def test_an_interrupted_backup_removes_its_files(monkeypatch, tmp_path):
    def items():
        for _ in range(10):  # the latest chunks are still being compressed
            yield ITEM
        assert list(tmp_path.rglob("*.gz"))
        raise KeyboardInterrupt

    monkeypatch.setattr(archive_module, "CHUNK_BYTES", 1)
    with pytest.raises(KeyboardInterrupt):
        Archive(Folder(tmp_path)).write(new_id(1), items(), describe)
    assert list(tmp_path.iterdir()) == []


def test_retention_deletes_only_old_and_abandoned_backups(tmp_path):
    archive, now_ms = Archive(Folder(tmp_path)), 3 * ABANDONED_MS
    abandoned, unreadable, oldest, older, running, newest = map(new_id, (1, 2, 3, 4, now_ms - 1, now_ms))
    for backup_id in (oldest, older, newest):
        archive.write(backup_id, [ITEM], describe)
    for backup_id, name in ((abandoned, "chunk-000000.gz"), (running, "chunk-000000.gz"), (unreadable, MANIFEST)):
        archive.target.put(backup_id, name, b"x")
    archive.target.put("photos", "chunk-000000.gz", b"not ours")
    archive.target.put(oldest, "README", b"not ours")
    assert archive.prune(2, newest, now_ms) == [abandoned, oldest]
    assert archive.prune(2, newest, now_ms) == []
    assert {each.name for each in tmp_path.iterdir()} == {unreadable, oldest, older, running, newest, "photos"}
    assert archive.target.files(oldest) == ["README"]
    assert {stat.S_IMODE(each.stat().st_mode) & 0o077 for each in tmp_path.rglob("*")} == {0}


def test_retention_neither_deletes_nor_counts_the_backups_of_another_cluster():
    archive = Archive(Memory())
    ids = [new_id(number) for number in range(5)]
    for backup_id, cluster in zip(ids, ("c2", "c1", "c1", "c2", "c1"), strict=True):
        archive.write(backup_id, [ITEM], lambda chunks, cluster=cluster: Manifest(cluster, 0, 0, 0, {}, chunks))
    assert archive.prune(2, ids[4], 5) == [ids[1]]
    assert [each.id for each in archive.latest_of_each_cluster()] == ids[3:]


def test_empty_backups_do_not_push_out_those_with_keys():
    archive = Archive(Memory())
    ids = [new_id(number) for number in range(5)]
    for backup_id, count in zip(ids, (0, 9, 0, 0, 1), strict=True):
        archive.write(backup_id, [ITEM] * count, describe)
    assert archive.newest_above(0, ids[3]).id == archive.newest_above(2, ids[4]).id == ids[1]
    assert archive.newest_above(0, ids[1]) is None
    assert archive.prune(2, ids[4], 5) == ids[:1]


def test_the_fullest_backup_outlasts_a_loss_but_not_for_ever():
    archive, ids = Archive(Memory()), []

    def deleted_by(time_ms, count):
        ids.append(new_id(time_ms))
        archive.write(ids[-1], [ITEM] * count, lambda chunks: attrs.evolve(describe(chunks), started_ms=time_ms))
        return archive.prune(1, ids[-1], time_ms)

    assert deleted_by(0, 100) == deleted_by(1, 10) == []
    assert deleted_by(2, 1) == [ids[1]]
    assert deleted_by(FULLER_KEPT_MS, 1) == [ids[2]]
    assert deleted_by(FULLER_KEPT_MS + 1, 100) == [ids[0], ids[3]]
    assert deleted_by(3 * FULLER_KEPT_MS, 1) == []
    assert deleted_by(3 * FULLER_KEPT_MS + 1, 1) == ids[4:6]


@pytest.mark.parametrize("text", ["~/b ackups", "~/b ackups/", "file://{home}/b%20ackups"])
def test_a_folder_is_written_as_people_write_it(text):
    assert open_target(text.format(home=Path.home())) == Folder(Path.home() / "b ackups")


@pytest.mark.parametrize(
    ("text", "endpoint", "expected"),
    [
        ("", None, "expected a folder or an s3:// URL"),
        ("gs://bucket", None, "expected a folder or an s3:// URL"),
        (__file__, None, "is a file"),
        ("folder", "http://127.0.0.1:1", "only to an s3:// URL"),
        ("s3://", None, "s3://BUCKET/PREFIX"),
        ("s3://key:secret@bucket", None, "s3://BUCKET/PREFIX"),
        ("s3://bucket", "127.0.0.1:1", "expected a URL"),
        ("s3://bucket", "http://127.0.0.1:1", "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
    ],
    ids=["empty", "scheme", "file", "endpoint", "no bucket", "login", "bare endpoint", "no credentials"],
)
def test_a_bad_target_is_refused_before_any_request(monkeypatch, text, endpoint, expected):
    monkeypatch.setattr("os.environ", {})
    with pytest.raises(InvalidOption, match=expected):
        open_target(text, endpoint)


@pytest.mark.parametrize("text", ["s3:/b/c", "S3:b/c", "s3//b/c", "gs:/b", "file:/b"])
def test_a_mistyped_url_is_not_taken_for_a_folder(text):
    with pytest.raises(InvalidOption, match="malformed URL"):
        open_target(text)
    assert open_target(f"./{text}").directories() == []
