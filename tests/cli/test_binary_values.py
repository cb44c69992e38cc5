"""A pipe or file gets stored bytes as they are, and a terminal gets escapes."""

import sys

import pytest

import dynacache
from dynacache.cli import main

BINARY = bytes(range(256))
LINES = {
    "get k": BINARY,
    "get k --raw-file -": BINARY,
    "range k 1": BINARY[1:],
    "set k v --previous": BINARY,
    "delete k --previous": BINARY,
    "hash get h f": BINARY,
    "list pop-left l": BINARY,
    "set-of pop s": BINARY,
    "list range l": BINARY + b"\ntext\n",
    "set-of members s": BINARY + b"\n",
    "get text": b"\x1b\xc3\xa9\n",
    "get text --raw-file -": b"\x1b\xc3\xa9",
    "get zero": b"\x1b\0",
}


@pytest.fixture(autouse=True)
def cache(use_client):
    with dynacache.Client("memory://binary-values") as client:
        client.delete("l")
        client.set_many({"k": BINARY, "text": b"\x1b\xc3\xa9", "zero": b"\x1b\0"})
        client.hash("h").set("f", BINARY)
        client.list("l").push_right(BINARY, "text")
        client.set_of("s").add(BINARY)
        yield use_client(client)


@pytest.mark.parametrize("line", LINES)
def test_a_pipe_gets_the_bytes(capsysbinary, line):
    assert main(line.split()) == 0
    assert capsysbinary.readouterr().out == LINES[line]


@pytest.mark.parametrize("line", LINES)
def test_a_terminal_gets_escapes(command, monkeypatch, line):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    shown = command(line).out
    assert "\\x1b" in shown
    assert "".join(shown.split()).isprintable()
