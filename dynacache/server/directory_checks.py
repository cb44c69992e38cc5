"""Checks a machine's data directory before its node or its workers start."""

import os
import re
import shutil
from contextlib import closing, suppress
from pathlib import Path

from dynacache.common.placement.table import MemberState
from dynacache.config import Config
from dynacache.core.events import Note
from dynacache.core.persistence.layout import MANIFEST, Manifest, segment_number
from dynacache.core.persistence.loading import refusing_malformed
from dynacache.core.persistence.reader import scan
from dynacache.core.persistence.state import known_cluster
from dynacache.errors import DataDirectoryRefused
from dynacache.server.data_directory import DataDirectory

_LOG_PER_MEMORY = 4
"""The log grows to twice the live data, and a compaction writes a snapshot beside it while writes go on."""
_LEAST_BYTES = 128 << 20


def check_directory(config: Config) -> list[Note]:
    """Return what to log about the data directory. Refuse one whose data these workers would silently leave unused."""
    data_dir = config.persistence.data_dir
    count = config.cluster.workers
    if not data_dir:
        return []
    path = Path(data_dir).expanduser()
    notes = []
    if not os.path.exists(path / MANIFEST):
        notes = [_delete_if_left(each) for each in _worker_directories(path) if int(each.name[1:]) >= (count or 0)]
    elif count:
        raise DataDirectoryRefused(
            f"the data directory {data_dir} belongs to a node that ran without --workers; give the workers another one"
        )
    with suppress(OSError):  # opening the directory reports it
        notes += _check_volume(path, config.memory.limit_bytes or config.storage.limit_bytes * (count or 1))
    return notes


def _worker_directories(path: Path) -> list[Path]:
    try:
        found = [each for each in path.iterdir() if re.fullmatch("w[0-9]+", each.name)]
    except OSError:
        return []
    return sorted(each for each in found if os.path.exists(each / MANIFEST))


def _delete_if_left(path: Path) -> Note:
    """Delete the log of a worker that has left the cluster, and so has handed its data over. Refuse any other."""
    with suppress(DataDirectoryRefused, OSError), closing(DataDirectory(path)) as directory, refusing_malformed():
        manifest = Manifest.decode((path / MANIFEST).read_bytes())
        known = manifest and known_cluster(scan(directory, manifest.node), manifest.node)
        if known and known.table.entries[known.node_id].state is MemberState.LEFT:
            for name in (MANIFEST, *(each for each in directory.sizes() if segment_number(each) is not None)):
                directory.remove(name)
            with suppress(OSError):
                path.rmdir()
            return Note("worker.deleted", {"node": known.node_id, "directory": str(path)})
    raise DataDirectoryRefused(
        f"{path} belongs to a worker that would not run; start as many --workers as before and run"
        " `dynacache cluster leave NAME --wait` for it, or delete that directory if the worker was removed"
    )


def _check_volume(path: Path, memory_bytes: int) -> list[Note]:
    """Warn if the log of a full cache would not fit."""
    volume = next(each for each in (path, *path.absolute().parents) if each.exists())
    files = [file for each in (path, *_worker_directories(path)) for file in each.glob("*") if file.is_file()]
    room_bytes = shutil.disk_usage(volume).free + sum(file.stat().st_size for file in files)
    needed_bytes = max(_LOG_PER_MEMORY * memory_bytes, _LEAST_BYTES)
    if room_bytes >= needed_bytes:
        return []
    text = (
        f"{path} has room for {room_bytes >> 20} MiB, but the log of a full cache needs {needed_bytes >> 20} MiB;"
        " enlarge the volume or lower --memory"
    )
    return [Note("disk.too_small", {"room_bytes": room_bytes, "needed_bytes": needed_bytes, "text": text}, "warning")]
