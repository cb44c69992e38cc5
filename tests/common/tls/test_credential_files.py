"""Secret, token and certificate files: comments, rewriting, reloading, and the expiry of a chain."""

import errno
import os
import threading
from datetime import UTC, datetime

import pytest

from dynacache.cli import main
from dynacache.cli.app import app
from dynacache.common.tls.contexts import client_context
from dynacache.config import Config, NetworkConfig
from dynacache.core.cluster.bootstrap.outcome import Failed, Joined
from dynacache.errors import InvalidOption
from dynacache.server import reloading
from dynacache.server.credential_files import read_secret_file, read_token_file
from tests.common.tls.certificates import authority, pem
from tests.common.tls.sessions import connect, load
from tests.core.cluster.bootstrap.steps import bootstrap, settle
from tests.core.observability.watched import Watched

DAY_S = 86_400
NOBODY = 65_534
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.mark.parametrize(
    ("text", "is_comment"),
    [
        *((f"{line}\n", True) for line in ("# Ansible managed", "#Managed by Puppet", "#", "########", "#managed")),
        *((f"{line}\ns3cret", True) for line in ("// do not edit", "; secret", "---", "```text", "#0ld-s3cret")),
        ("-----BEGIN PRIVATE KEY-----\nMIGH\n", True),
        ("\ufeff\r\n  #\u00a0Ansible managed\r\ns3cret\r\n", True),
        *((f"{line}\n# a note\naccept x", False) for line in ("#k9$Tq2!x", "//8Zk+Qa/w==", "--Zk_9", "two words")),
        ("$ANSIBLE_VAULT;1.1;AES256\n3638\n", True),
        *((f"{line}\n", True) for line in ("{{ cache_secret }}", "${CACHE_SECRET}", "<no value>")),
        *((f"{line}\n", False) for line in ("$k9Tq2x", "${k9$T}q2", "{{k9Tq2")),
        ("s3cret\nan old line\n", False),
    ],
)
def test_a_comment_is_told_from_a_generated_secret(text, is_comment, tmp_path):
    (tmp_path / "secret").write_bytes(text.encode())
    assert read_secret_file(tmp_path / "secret", "option")[1] == is_comment


def test_an_accepted_secret_behind_long_comments_is_not_cut_short(tmp_path):
    (tmp_path / "secret").write_text("old\n" + "#" * 4_082 + "\naccept the-next-secret\n")
    assert read_secret_file(tmp_path / "secret", "option") == (("old", "the-next-secret"), False)


@pytest.mark.parametrize(("text", "place"), [("```toml\n", "line 1"), ("[[token]]\nname =\u00a0'a'", "line 2")])
def test_an_error_in_a_token_file_names_its_line(text, place, tmp_path):
    (tmp_path / "tokens.toml").write_bytes(text.encode())
    with pytest.raises(InvalidOption, match=place):
        read_token_file(tmp_path / "tokens.toml")


def test_founders_that_refuse_never_let_another_decide_and_still_rejoin_a_cluster():
    refusal = InvalidOption("a comment")
    refusing, other = bootstrap("a", 2, "b", founding_refusal=refusal), bootstrap("b", 2, "a")
    settle(refusing, other)
    assert (refusing.outcome, other.outcome) == (Failed(refusal), None)
    first, second = bootstrap("a", 2, "b"), bootstrap("b", 2, "a")
    settle(first, second)
    upgraded = bootstrap("a", 2, "b", incarnation=2, founding_refusal=refusal)
    settle(upgraded, second, start_s=100)
    assert isinstance(upgraded.outcome, Joined)


def tokens(path, *words):
    return main(["tokens", *words, "--file", str(path)])


@as_root
def test_rewritten_files_keep_owner_group_and_mode(tmp_path):
    init = ["tls", "init", "cache1", "--directory", str(tmp_path)]
    paths = [tmp_path / name for name in ("tokens.toml", "cache1.pem", "cache1-key.pem")]
    assert tokens(paths[0], "create", "web", "--role", "read") == main(init) == 0
    for path in paths:
        os.chown(path, NOBODY - 1, NOBODY)
        path.chmod(0o640)
    before = [path.read_bytes() for path in paths]
    assert tokens(paths[0], "create", "other", "--role", "read") == tokens(paths[0], "revoke", "web") == main(init) == 0
    for path, old in zip(paths, before, strict=True):
        status = path.stat()
        assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (NOBODY - 1, NOBODY, 0o640)
        assert path.read_bytes() != old


@pytest.mark.parametrize("kind", ["hard link", "symbolic link", "foreign owner", "volume without owners"])
def test_a_revocation_reaches_the_file_that_the_node_reads(kind, tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EPERM if kind == "foreign owner" else errno.ENOTSUP, "refused")

    read, edited = tmp_path / "tokens.toml", tmp_path / "other name"
    assert tokens(read, "create", "web", "--role", "read") == tokens(read, "create", "kept", "--role", "read") == 0
    inode = read.stat().st_ino
    (edited.hardlink_to if kind == "hard link" else edited.symlink_to)(read)
    if not kind.endswith("link"):
        monkeypatch.setattr(os, "chown", refuse)
    assert tokens(edited, "revoke", "web") == 0
    assert [each.name for each in read_token_file(read)] == ["kept"]
    assert (read.stat().st_ino == inode) == (kind != "symbolic link")


def test_concurrent_edits_do_not_bring_a_revoked_token_back(tmp_path):
    path = tmp_path / "tokens.toml"
    for number in range(4):
        tokens(path, "create", f"old{number}", "--role", "read")
    edits = [each for n in range(4) for each in (("revoke", f"old{n}"), ("create", f"new{n}", "--role", "read"))]
    commands = [app.parse_args(["tokens", *edit, "--file", str(path)])[:2] for edit in edits]
    threads = [threading.Thread(target=run, args=bound.args, kwargs=bound.kwargs) for run, bound in commands]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(each.name for each in read_token_file(path)) == [f"new{number}" for number in range(4)]


def test_a_file_that_could_not_be_read_is_tried_again_without_a_change(tmp_path, monkeypatch):
    def unreadable(_):
        raise InvalidOption("Too many open files")

    path, notes = tmp_path / "tokens.toml", []
    tokens(path, "create", "web", "--role", "read")
    reloader = reloading.Reloader(Config(network=NetworkConfig(secret="s", tokens_file=str(path))), notes.append)
    tokens(path, "revoke", "web")
    monkeypatch.setattr(reloading, "RETRY_INTERVAL_S", 0)
    with monkeypatch.context() as broken:
        broken.setattr(reloading, "read_token_file", unreadable)
        for _ in range(4):
            reloader.look()
    assert (reloader.access.rejected, len(reloader.access.file_tokens)) == ({"tokens"}, 1)
    reloader.look()
    assert (reloader.access.rejected, reloader.access.file_tokens) == (set(), [])
    assert [note.event for note in notes] == ["credentials.rejected", "credentials.reloaded"]


def days_left(folder, issuer, presented, trusted):
    leaf = issuer.issue("cache1", ["cache1"], 100)
    leaf.save(folder, "cache1")[0].write_bytes(pem(leaf, *presented))
    (folder / "ca.pem").write_bytes(pem(*trusted))
    node = load(folder)
    assert node.problem == ""
    return round((node.expires_s - datetime.now(UTC).timestamp()) / DAY_S)


@pytest.mark.parametrize(("root_days", "middle_days", "expected"), [(3, 200, 3), (200, 5, 5), (200, 200, 100)])
def test_the_earliest_expiry_in_the_chain_counts(root_days, middle_days, expected, tmp_path):
    root = authority("root", root_days)
    middle = authority("middle", middle_days, root)
    assert days_left(tmp_path, middle, [middle], [root]) == expected
    assert days_left(tmp_path, middle, [], [middle, root]) == expected


def test_the_ca_file_may_hold_only_an_intermediate_authority(tmp_path):
    root = authority("root", 200)
    middle, sibling = authority("middle", 5, root), authority("sibling", 50, root)
    assert days_left(tmp_path, middle, [middle], [middle]) == days_left(tmp_path, middle, [], [middle]) == 5
    leaf = sibling.issue("cache1", ["cache1"], 10)
    leaf.save(tmp_path, "cache1")[0].write_bytes(pem(leaf, sibling, root))
    assert "not signed by a trusted" in load(tmp_path).problem


def test_authorities_outside_the_longest_chain_do_not_count(tmp_path):
    root = authority("root", 50)
    others = [authority("expired", -1), authority("root", 2, key=root.key), authority("root", 300)]
    assert days_left(tmp_path, root, [], [*others, root]) == 50


def test_init_says_that_a_renewal_does_not_outlast_the_authority(tmp_path, capsys):
    for days, code, text in ((30, 0, "end with the authority"), (-1, 2, "expired on")):
        authority("root", days).save(tmp_path, "ca")
        assert main(["tls", "init", "--directory", str(tmp_path)]) == code
        assert text in capsys.readouterr().err


def test_only_connections_under_a_removed_authority_lose_its_trust(tmp_path):
    old, new = authority("old", 50), authority("new", 50)
    days_left(tmp_path, new, [], [old, new])
    before = load(tmp_path)
    identities = [old.issue("a", [], 1).save(tmp_path, "a"), new.issue("b", [], 1).save(tmp_path, "b"), ()]
    sessions = [connect(before, client_context(tmp_path / "ca.pem", *each))[1] for each in identities]
    assert list(map(load(tmp_path).still_trusts, sessions)) == [True, True, True]
    (tmp_path / "ca.pem").write_bytes(pem(new))
    assert list(map(load(tmp_path).still_trusts, sessions)) == [False, True, True]


@pytest.mark.parametrize("removed", ["old", "new"])
def test_a_connection_through_an_intermediate_authority_depends_on_its_root(removed, tmp_path):
    roots = {name: authority(name, 50) for name in ("old", "new")}
    middle = authority("middle", 50, roots["new"])
    days_left(tmp_path, middle, [middle], roots.values())
    before = load(tmp_path)
    sessions = connect(before, before.client)
    del roots[removed]
    (tmp_path / "ca.pem").write_bytes(pem(*roots.values()))
    assert list(map(load(tmp_path).still_trusts, sessions)) == ["new" in roots] * 2


def test_the_expiry_alert_follows_its_threshold_and_needs_tls():
    assert Watched().run(2, certificate_expiry_s=0) == Watched().run(2, certificate_expiry_s=15 * DAY_S) == []
    assert Watched(certificate_expiry_s=DAY_S).run(2, certificate_expiry_s=2 * DAY_S) == []
    for expiry_s, text in ((13 * DAY_S, "expires in 13.0 days"), (1, "has expired")):
        watched = Watched()
        assert watched.run(2, certificate_expiry_s=expiry_s) == [("alert.raised", "CertificateExpiring", "n1")]
        assert text in watched.alerts.raised()[0]["summary"]
