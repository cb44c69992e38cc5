"""Secret files, session files and the choice of the node to query."""

import pytest

from dynacache.cli.app import app
from dynacache.cli.connection import Connection, KeyConnection, in_session, read_secret
from dynacache.errors import InvalidOption, InvalidRequest


def test_the_secret_is_the_first_line(tmp_path):
    path = tmp_path / "secret"
    path.write_bytes("grün\r\nsecond".encode())
    assert read_secret(path) == "grün"
    assert read_secret(None) == ""


@pytest.mark.parametrize("content", [None, b"", b"\n \n", b"\xff\xfe", b"\xe9"])
def test_a_secret_that_is_none_is_refused(tmp_path, content: bytes | None):
    path = tmp_path / "secret"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(InvalidOption, match="--secret-file"):
        read_secret(path)


def test_the_view_of_a_node_is_asked_for_only_where_it_is_the_only_one_named():
    assert Connection(server=("a:1",)).view == "a:1"
    assert Connection(server=("a:1", "b:2")).view is None


def test_a_session_file_that_is_none_is_named(fake_client, tmp_path):
    with pytest.raises(InvalidOption, match="--session: cannot read"), in_session(fake_client, tmp_path):
        pass
    with pytest.raises(InvalidOption, match="--session: cannot write"), in_session(fake_client, tmp_path / "a" / "b"):
        pass
    fake_client.errors["session"] = InvalidRequest("session token: too short")
    with (
        pytest.raises(InvalidRequest, match=r"--session: .*ada does not contain a session token"),
        in_session(fake_client, tmp_path / "ada"),
    ):
        pass


def test_empty_variables_are_unset(monkeypatch):
    for name in ("SERVER", "TLS", "TLS_CA", "TLS_CERT", "TLS_KEY", "SESSION"):
        monkeypatch.setenv(f"DYNACACHE_{name}", "")
    _, bound, _ = app.parse_args(["get", "k"])
    assert bound.arguments.get("connection", KeyConnection()) == KeyConnection()
