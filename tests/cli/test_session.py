"""Connections: the options, the secret's file, and that a client is always closed."""

import contextlib
from pathlib import Path

import pytest

from dynacache.cli.session import Connection, client_factory, connected, in_session, open_client, read_secret
from dynacache.errors import InvalidOption, InvalidRequest, UnavailableError
from tests.cli.fakes import FakeClient


def test_the_secret_is_the_first_line(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    path.write_bytes("grün\r\nsecond".encode())
    assert read_secret(path) == "grün"
    assert read_secret(None) == ""


@pytest.mark.parametrize("content", [None, b"", b"\n \n", b"\xff\xfe", b"\xe9"])
def test_a_secret_that_is_none_is_refused(tmp_path: Path, content: bytes | None) -> None:
    path = tmp_path / "secret"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(InvalidOption, match="--secret-file"):
        read_secret(path)


def test_the_client_is_closed_after_an_error(fake_client: FakeClient) -> None:
    with contextlib.suppress(KeyError), connected(Connection()) as client:
        assert client is fake_client
        raise KeyError
    assert fake_client.closed


def test_the_real_client_is_the_default() -> None:
    assert client_factory.get() is open_client
    with pytest.raises(UnavailableError):
        open_client(Connection(server=("127.0.0.1:1",), timeout=0.2))


def test_the_view_of_a_node_is_asked_for_only_where_it_is_the_only_one_named() -> None:
    assert Connection(server=("a:1",)).view == "a:1"
    assert Connection(server=("a:1", "b:2")).view is None


def test_a_session_lives_in_its_file_from_command_to_command(fake_client: FakeClient, tmp_path: Path) -> None:
    path = tmp_path / "ada"
    with in_session(fake_client, path):
        pass
    assert path.read_text() == "1\n"
    with contextlib.suppress(KeyError), in_session(fake_client, path):
        raise KeyError
    assert path.read_text() == "2\n"
    with in_session(fake_client, None) as client:
        assert client is fake_client
    assert fake_client.calls == [("session", None), ("session", "1")]


def test_a_session_file_that_is_none_is_named(fake_client: FakeClient, tmp_path: Path) -> None:
    with pytest.raises(InvalidOption, match="--session: cannot read"), in_session(fake_client, tmp_path):
        pass
    with pytest.raises(InvalidOption, match="--session: cannot write"), in_session(fake_client, tmp_path / "a" / "b"):
        pass
    fake_client.errors["session"] = InvalidRequest("session token: too short")
    with (
        pytest.raises(InvalidRequest, match=r"--session: .*ada holds no token"),
        in_session(fake_client, tmp_path / "ada"),
    ):
        pass
