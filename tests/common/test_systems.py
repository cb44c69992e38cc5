"""What differs on macOS, and the refusal on Windows."""

import ctypes
import errno
import importlib
import os
import resource
from types import SimpleNamespace

import pytest

import dynacache.client.io
from dynacache.cli import main
from dynacache.common import systems
from dynacache.server import capacity, syncing
from dynacache.server.data_directory import DataDirectory


@pytest.fixture
def windows(monkeypatch):
    monkeypatch.setattr(systems, "sys", SimpleNamespace(platform="win32"))


def test_the_command_names_windows_and_wsl(windows, capsys):
    assert main(["get", "key"]) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("dynacache: Windows is not supported; run dynacache under WSL")


def test_the_clients_name_windows_and_wsl(windows):
    with pytest.raises(ImportError, match=r"Windows.*WSL"):
        importlib.reload(dynacache.client.io)


@pytest.mark.parametrize(
    ("soft", "enforced", "expected"),
    [
        (resource.RLIM_INFINITY, 61_440, 61_440),
        (1_000_000, 24_576, 24_576),
        (4_096, 24_576, 4_096),
        (resource.RLIM_INFINITY, None, 10_240),
    ],
)
def test_a_node_on_macos_counts_on_no_more_files_than_the_kernel_allows(monkeypatch, soft, enforced, expected):
    def read_setting(name, value, *_):
        assert name == b"kern.maxfilesperproc"
        if enforced is None:
            return -1
        ctypes.cast(value, ctypes.POINTER(ctypes.c_int))[0] = enforced
        return 0

    monkeypatch.setattr(capacity, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(sysctlbyname=read_setting))
    monkeypatch.setattr(resource, "getrlimit", lambda _: (soft, resource.RLIM_INFINITY))
    assert capacity.Capacity(client_limit=1).open_files == expected


def test_a_data_directory_works_on_a_volume_that_refuses_a_full_flush(monkeypatch, tmp_path):
    def refuse(*_):
        raise OSError(errno.ENOTSUP, "refused")

    flushed = set()
    monkeypatch.setattr(syncing, "fcntl", SimpleNamespace(fcntl=refuse, F_FULLFSYNC=51))
    monkeypatch.setattr(os, "fsync", lambda descriptor: flushed.add(os.fstat(descriptor).st_ino))
    directory = DataDirectory(tmp_path / "data")
    directory.replace("file", b"content")
    directory.close()
    assert flushed == {path.stat().st_ino for path in (tmp_path, *tmp_path.rglob("*"))}
