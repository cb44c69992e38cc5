"""The memory that the system allows this process: its cgroup's limit (version 1 or 2), or the machine's memory."""

import os
import re
from contextlib import suppress
from itertools import product
from pathlib import Path, PurePosixPath
from typing import Final

import attrs

from dynacache.common.parsing import parse_size
from dynacache.config import Config
from dynacache.errors import InvalidOption

__all__ = ["CGROUP_SHARE", "cgroup_limit", "parse_memory", "within_cgroup"]

CGROUP_SHARE: Final = 0.85
"""Leaves room for the 5 % by which a node may exceed its limit, and for the kernel's socket buffers."""
_PROCESS_BYTES: Final = 128 * 1024 * 1024
"""The interpreter and the client buffers."""
_ROOT: Final = Path("/")


def cgroup_limit(root: Path = _ROOT) -> int | None:
    """Return the lowest memory limit of this process's cgroup and its ancestors, or None.

    ``memory.high`` counts as a limit, because the kernel throttles a cgroup above it.
    """
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="replace").splitlines()
    except OSError:
        return None
    limits = []
    for line in lines:
        controllers, _, path = line.partition(":")[2].partition(":")
        if controllers and "memory" not in controllers.split(","):
            continue
        mount = "memory" if controllers else ""
        names = ["memory.limit_in_bytes"] if controllers else ["memory.max", "memory.high"]
        # A container may see its own cgroup at the top of the mount, and none of the path.
        group = PurePosixPath(path.lstrip("/"))
        for each, name in product((group, *group.parents), names):
            with suppress(OSError, ValueError):  # no such file, or "max"
                limits.append(int((root / "sys/fs/cgroup" / mount / each / name).read_text()))
    return min((limit for limit in limits if limit < 2**62), default=None)


def parse_memory(value: object, name: str, root: Path = _ROOT) -> int:
    """Return the bytes of a size, or of a percentage of the available memory. Raises InvalidOption."""
    if not isinstance(value, str) or not value.strip().endswith("%"):
        return parse_size(value, name)
    found = re.fullmatch(r"\s*([0-9]{1,3}(?:\.[0-9]*)?)\s*%\s*", value)
    if found is None or not 1 <= float(found[1]) <= 100:
        raise InvalidOption(f"{name}: got {value!r:.80}, expected a size, or a percentage from 1% to 100%")
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return int(min(cgroup_limit(root) or machine_bytes, machine_bytes) * float(found[1]) / 100)


def within_cgroup(config: Config, root: Path = _ROOT) -> Config:
    """Give a configuration without a memory limit that of the cgroup, if its fixed sizes could exceed it.

    A larger cgroup is not filled unasked, because other processes may share it.
    """
    limit_bytes = None if config.memory.limit_bytes else cgroup_limit(root)
    if limit_bytes is None:
        return config
    limit_bytes = int(limit_bytes * CGROUP_SHARE)
    # A store of large collections is on the heap, where fragmentation can double it.
    node_bytes = 2 * config.storage.limit_bytes + config.hints.limit_bytes + _PROCESS_BYTES
    if node_bytes * (config.cluster.workers or 1) <= limit_bytes:
        return config
    return attrs.evolve(config, memory=attrs.evolve(config.memory, limit_bytes=limit_bytes))
