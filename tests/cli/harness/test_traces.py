"""Reading plain, compressed and broken trace files."""

import lzma
from pathlib import Path

import pytest

from dynacache.cli.harness.traces import MalformedTrace, read_sized_trace, read_trace


@pytest.mark.parametrize("compressed", [False, True])
def test_keys_come_in_order(tmp_path: Path, compressed: bool) -> None:
    content = b"17\nabc 512\n\xff\xfe\n17\n"
    path = tmp_path / ("trace.txt.xz" if compressed else "trace.txt")
    path.write_bytes(lzma.compress(content) if compressed else content)
    assert list(read_trace(path)) == [b"17", b"abc", b"\xff\xfe", b"17"]
    assert list(read_trace(path, 2)) == [b"17", b"abc"]


@pytest.mark.parametrize(
    ("name", "content", "reason"),
    [
        ("missing.txt", None, "cannot read"),
        ("broken.txt.xz", b"this is not xz", "cannot read"),
        ("cut.txt.xz", lzma.compress(b"a\n" * 50_000)[:60], "cannot read"),
        ("long-key.txt", b"a" * 1025, "line 1"),
    ],
)
def test_what_is_no_trace_is_said(tmp_path: Path, name: str, content: bytes | None, reason: str) -> None:
    path = tmp_path / name
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(ValueError, match=reason):
        list(read_trace(path))


def test_sizes_come_with_the_keys_where_there_are_any(tmp_path: Path) -> None:
    path = tmp_path / "trace.txt"
    path.write_text("# key and size\na 512.0\nb\n c\t9 \nd 0\n")
    assert list(read_sized_trace(path)) == [(b"a", 512), (b"b", None), (b"c", 9), (b"d", 0)]


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ("a\nGET user:7", "line 2: got 'GET user:7'"),
        ("1700000001 7 100", "line 1"),
        ("a 1.5", "line 1"),
        pytest.param("a " + "9" * 5_000, "line 1", id="huge size"),
        ("a \x1b[2J", r"got 'a \\x1b"),
        ("1700000001,user:7,100\n1700000001,user:7,100", "got CSV such as '1700000001,user:7,100'"),
        pytest.param("Requests\n" + "1,user:7\n" * 20, "got CSV", id="title"),
        ("key;size\nuser:7;100", "got CSV"),
    ],
)
def test_another_format_is_refused_with_the_expected_one(tmp_path, content, complaint):
    path = tmp_path / "trace.txt"
    path.write_text(content)
    with pytest.raises(MalformedTrace, match=f"{complaint}.*expected one key per line"):
        list(read_trace(path))


@pytest.mark.parametrize("content", ["tile:3,4\nhome", "tile:3,4 100\ntile:3,5 100"])
def test_a_key_may_have_a_comma(tmp_path, content):
    path = tmp_path / "trace.txt"
    path.write_text(content)
    assert next(read_trace(path)) == b"tile:3,4"
