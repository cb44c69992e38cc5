"""Tokens in the catalogue, in files and in the handshake."""

import hashlib
import itertools

import pytest

from dynacache.cli import main
from dynacache.common.wire.codec import pack_message
from dynacache.common.wire.credentials import format_token, token_key, verifier_of
from dynacache.common.wire.handshake import Acceptor, Initiator
from dynacache.common.wire.messages import PROOF
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.security import tokens as tokens_module
from dynacache.core.security.grants import parse_grant
from dynacache.core.security.tokens import Tokens
from dynacache.errors import AuthenticationFailed, InvalidOption, InvalidRequest, Overloaded
from dynacache.server.access import FAILURES_PER_S, Access
from dynacache.server.credential_files import read_secrets, read_token_file
from dynacache.types import Role

TOKEN = format_token(bytes(range(32)))


def grant(name="app", token=TOKEN):
    return parse_grant({"name": name, "role": "read", "hash": verifier_of(token).hex()})


def test_a_revocation_wins_in_any_order_and_over_the_file():
    author = Tokens(Catalogue())
    for entries in itertools.permutations([author.creation(grant(), 9), author.revocation(grant().id, 1)]):
        tokens = Tokens(Catalogue())
        for entry in entries:
            tokens.catalogue.merge(*entry)
        tokens.set_file([grant()])
        assert tokens.valid == {}
        with pytest.raises(InvalidRequest, match="was revoked"):
            tokens.creation(grant(), 10)


def test_creation_is_idempotent_with_unique_names_and_a_limit(monkeypatch):
    monkeypatch.setattr(tokens_module, "TOKENS_LIMIT", 1)
    tokens = Tokens(Catalogue())
    for stamp in (1, 2):
        tokens.catalogue.merge(*tokens.creation(grant(), stamp))
    assert Tokens(tokens.catalogue).valid == tokens.valid == {grant().id: grant()}
    with pytest.raises(InvalidRequest, match="named app exists"):
        tokens.creation(grant(token="other"), 3)
    with pytest.raises(Overloaded):
        tokens.creation(grant("second", "other"), 3)


def ends(credential, secret="secret", **options):
    acceptor = Acceptor(b"", "node", secret, b"a" * 32, find_token=lambda _: verifier_of(TOKEN), **options)
    return Initiator(Role.CLIENT, b"", "", credential, b"i" * 32), acceptor


def test_a_token_logs_in_without_being_sent():
    initiator, acceptor = ends(TOKEN)
    said = [initiator.first()]
    for end in (acceptor, initiator, acceptor):
        said += end.receive(said[-1])
    assert (acceptor.done, acceptor.token_id, acceptor.proven_secret) == (True, grant().id, None)
    wire = b"".join(map(pack_message, said))
    assert not any(each in wire for each in (TOKEN.encode(), token_key(TOKEN), verifier_of(TOKEN)))


@pytest.mark.parametrize("proof", [b"", verifier_of(TOKEN), token_key(TOKEN), hashlib.sha256().digest()])
def test_naming_a_token_is_not_enough(proof):
    initiator, acceptor = ends(TOKEN)
    acceptor.receive(initiator.first())
    with pytest.raises(AuthenticationFailed):
        acceptor.receive([PROOF, proof])


def test_only_the_accepted_secrets_log_in_during_a_rotation():
    for secret in ("secret", "next"):
        initiator, acceptor = ends(secret, further_secrets=["next"])
        acceptor.receive(*initiator.receive(*acceptor.receive(initiator.first())))
        assert acceptor.proven_secret == secret
    for secret in ("third", None):
        initiator, acceptor = ends(secret, further_secrets=["next"])
        with pytest.raises(AuthenticationFailed):
            initiator.receive(*acceptor.receive(initiator.first()))
        with pytest.raises(AuthenticationFailed):
            acceptor.receive([PROOF, b""])


def test_only_accept_lines_of_a_secret_file_are_secrets(tmp_path):
    (tmp_path / "secret").write_bytes(
        b"\r\n one \r\n# rotated in May\r\ntwo\r\naccept three \r\nacceptable\r\naccept\r\n"
    )
    assert read_secrets(tmp_path / "secret", "option") == ("one", "three")


def test_the_commands_keep_the_rest_of_a_token_file(tmp_path, capsys):
    path = tmp_path / "tokens.toml"
    path.write_text("# production\n")
    for name in ("first", "second"):
        assert main(["tokens", "create", name, "--role", "read", "--prefix", 'é"\\:', "--file", str(path)]) == 0
    first, second = capsys.readouterr().out.split()
    assert first not in path.read_text()
    assert main(["tokens", "revoke", first, "--file", str(path)]) == 0
    assert [(each.verifier, each.prefixes) for each in read_token_file(path)] == [
        (verifier_of(second), ('é"\\:'.encode(),))
    ]
    assert path.read_text().startswith("# production\n")


@pytest.mark.parametrize(
    "text", [TOKEN, f'token = "{TOKEN}"', f'[[token]]\nname = "a"\nrole = "read"\nhash = "{TOKEN}"']
)
def test_a_bad_token_file_is_refused_without_being_quoted(text, tmp_path):
    (tmp_path / "tokens.toml").write_text(text)
    with pytest.raises(InvalidOption, match="expected") as raised:
        read_token_file(tmp_path / "tokens.toml")
    assert TOKEN not in str(raised.value)


def test_a_flood_of_failures_is_counted_but_not_all_logged(monkeypatch):
    notes, now_s = [], [0.0]
    monkeypatch.setattr("dynacache.server.access.monotonic_now", lambda: now_s[0])
    access = Access(notes.append, ("secret",))
    for now_s[0] in [0.0] * (FAILURES_PER_S + 5) + [1.0]:
        with pytest.raises(AuthenticationFailed):
            access.authenticate("guess", "10.0.0.1:5")
    assert (len(notes), notes[-1].fields["suppressed"]) == (FAILURES_PER_S + 1, 5)
    assert access.figures()["authentication_failures"] == FAILURES_PER_S + 6
