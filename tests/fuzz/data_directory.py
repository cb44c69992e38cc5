"""The fuzz target for data directories: any files are loaded, set aside or refused."""

from functools import cache

from dynacache.core.persistence.layout import MANIFEST, Frame, Kind, segment_number
from dynacache.core.persistence.reader import scan
from tests.core.persistence.lone import Lone, disk_of, files_of


@cache
def _small() -> tuple[dict[str, bytes], str]:
    lone = Lone(disk_of({}))
    lone.set(b"a", b"value")
    lone.delete(b"b")
    lone.stop()
    files = files_of(lone.disk)
    return files, next(name for name in files if name != MANIFEST)


def data_directory(data: bytes) -> None:
    """A manifest, a segment, or either section of a frame behind valid checksums; the first byte says which."""
    (files, name), choice, content = _small(), data[0] % 4 if data else 0, data[1:]
    if choice < 2:
        changed = {name if choice else MANIFEST: content}
    else:
        frame = Frame(Kind.CHANGES, content) if choice == 2 else Frame(Kind.CHANGES, b"", content)
        changed = {name: files[name] + b"".join(frame.encode(segment_number(name) or 0, len(files[name])))}
    lone = Lone(disk_of(files | changed), now_s=200.0)
    assert not scan(lone.disk, "n1").damaged


def data_directory_seeds() -> list[bytes]:
    """Well-formed inputs of each kind."""
    files, name = _small()
    frame = next(scan(disk_of(files), "n1").frames())
    return [b"\0" + files[MANIFEST], b"\1" + files[name], b"\2" + frame.rows, b"\3" + frame.records]
