"""Runs a command under the system call restrictions of the unit, without systemd:

    python -m tests.processes.system_call_filter COMMAND...

It covers ``SystemCallFilter=``, ``MemoryDenyWriteExecute=`` and ``RestrictAddressFamilies=``. A forbidden call kills
the process, so that it shows even where the program would ignore the error.
"""

import ctypes
import mmap
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

UNIT = Path(__file__).resolve().parents[2] / "docs/deploy/dynacache.service"
KILL, ALLOW = 0x8000_0000, 0x7FFF_0000
EQUAL, MASKED_EQUAL = 4, 7
FAMILY_COUNT = 46


class Comparison(ctypes.Structure):
    _fields_ = [("argument", ctypes.c_uint), ("how", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64)]


def settings(name):
    return re.findall(rf"^{name}=(.*)$", UNIT.read_text(), re.MULTILINE)


def allowed_calls():
    listing = subprocess.run(["systemd-analyze", "syscall-filter"], capture_output=True, text=True, check=True).stdout
    blocks = [re.sub("#.*", "", block).split() for block in listing.split("\n\n")]
    groups = {block[0]: block[1:] for block in blocks if block}

    def expanded(names):
        return {call for name in names for call in (expanded(groups[name]) if name.startswith("@") else [name])}

    calls = set()
    for line in settings("SystemCallFilter"):
        named = expanded(line.removeprefix("~").split())
        calls = calls - named if line.startswith("~") else calls | named
    return calls


def forbidden_arguments():
    assert settings("MemoryDenyWriteExecute") == ["yes"]
    both = mmap.PROT_WRITE | mmap.PROT_EXEC
    yield "mmap", Comparison(2, MASKED_EQUAL, both, both)
    yield "mprotect", Comparison(2, MASKED_EQUAL, mmap.PROT_EXEC, mmap.PROT_EXEC)
    (families,) = settings("RestrictAddressFamilies")
    for family in set(range(FAMILY_COUNT)) - {getattr(socket, name) for name in families.split()}:
        yield "socket", Comparison(0, EQUAL, family, 0)


def load_filter(default, action, rules):
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(default)))
    for name, *comparisons in rules:
        if (number := library.seccomp_syscall_resolve_name(name.encode())) >= 0:  # this processor has the call
            array = (Comparison * len(comparisons))(*comparisons)
            assert library.seccomp_rule_add_array(context, ctypes.c_uint32(action), number, len(array), array) == 0
    assert library.seccomp_load(context) == 0


if __name__ == "__main__":
    allowed = [(name,) for name in allowed_calls()]
    load_filter(ALLOW, KILL, forbidden_arguments())
    load_filter(KILL, ALLOW, allowed)
    os.execvp(sys.argv[1], sys.argv[1:])
