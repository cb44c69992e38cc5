"""`backup create` and `backup restore` succeed only if they did their job, and say what they left out."""

import json
from types import SimpleNamespace

import attrs
import pytest

from dynacache.cli.app import run
from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.restore import Restore
from dynacache.common.wire.messages import LOCK
from dynacache.config import Config, StorageSettings
from tests.cli.backup.fakes import VirtualClient

KEYS = {f"charge:{index}": index for index in range(20)}
QUICK = attrs.evolve(Config(), coordination=attrs.evolve(Config().coordination, operation_id_lifetime_s=5.0))
"""Deleted strong keys are reclaimed within `RECLAIMED_S`."""
RECLAIMED_S = 12.0


@pytest.fixture
def backup(monkeypatch, capsys, tmp_path):
    def call(cache, action, *flags):
        monkeypatch.setattr("dynacache.cli.command.Context.client", cache)
        monkeypatch.setattr("dynacache.cli.backup.loader.wall_ms_now", lambda: 0)
        code = run(["backup", action, str(tmp_path), *flags, "--output", "json"])
        out, error = capsys.readouterr()
        return SimpleNamespace(code=code, error=error, **json.loads(out or "{}"))

    return call


@pytest.fixture
def interrupted(backup):
    """A new cluster into which 5 of 20 strong keys were restored."""
    source, cache = VirtualClient(1), VirtualClient(now_s=110.0, config=QUICK)
    source.namespace("pay").configure({"mode": "strong"})
    source.namespace("pay").set_many(KEYS)
    assert backup(source, "create").keys == 20
    archive, backup_id, manifest = source.back_up()
    loader = Restore(Cluster(cache), archive, backup_id, manifest).prepare()
    items = sorted(archive.read(backup_id, 0, manifest.chunks[0]))
    loader.load(items[:5], lambda _: None)
    return cache


def test_a_repeated_restore_completes_long_after_locks_and_a_minority_are_gone(backup, interrupted):
    for lease_ms in (30_000, 0):
        assert interrupted.fake.ask("n1", [LOCK, b"job", b"owner", lease_ms])[2]
    interrupted.fake.run(RECLAIMED_S)
    assert any(node.statistics()["strong_reclaimed"] for node in interrupted.fake.nodes.values())
    interrupted.fake.kill("n3")
    done = backup(interrupted, "restore")
    assert (done.code, done.restored, done.skipped["kept"]) == (0, 15, 5)
    assert interrupted.namespace("pay").get_many(list(KEYS)) == KEYS


def test_a_repeated_restore_respects_a_delete_in_between(backup, interrupted):
    assert interrupted.namespace("pay").delete("charge:0")
    done = backup(interrupted, "restore")
    assert (done.code, done.restored, done.skipped["deleted"]) == (0, 15, 1)
    assert not interrupted.namespace("pay").exists("charge:0")


@pytest.mark.parametrize("restarted", [(), ("n2", "n3", "n1")])
def test_a_repeated_restore_fails_once_a_delete_is_forgotten(backup, interrupted, restarted):
    assert interrupted.namespace("pay").delete("charge:0")
    interrupted.fake.run(RECLAIMED_S)
    for name in restarted:  # no new acceptor has seen the delete
        interrupted.fake.kill(name)
        interrupted.fake.restart(name)
        interrupted.fake.run(10.0)
    done = backup(interrupted, "restore")
    assert (done.code, done.restored, done.skipped["unsure"]) == (1, 0, 16)
    assert "16 keys" in done.error
    assert "--undelete" in done.error
    done = backup(interrupted, "restore", "--undelete")
    assert (done.code, done.restored) == (0, 16)


def test_the_latest_backup_is_refused_if_empty_and_doubted_if_much_smaller(backup):
    source, cache = VirtualClient(1), VirtualClient(1, now_s=110.0)
    for each in (source, cache):
        each.namespace("web").configure({"sliding": True})
    source.namespace("web").set_many(KEYS)
    good, empty = backup(source, "create").id, backup(cache, "create").id
    for flags in ((), ("--id", "latest")):
        refused = backup(cache, "restore", *flags)
        assert refused.code == 1
        assert f"{empty}, is empty; backup {good} has 20 keys" in refused.error
    assert backup(cache, "restore", "--id", empty).code == 0
    cache.set("new", 1)
    cache.fake.run(1.0)
    backup(cache, "create")
    doubted = backup(cache, "restore", "--namespace", "web")
    assert doubted.code == 0
    assert f"pass --id {good}" in doubted.error
    assert "no keys of web" in doubted.error
    done = backup(cache, "restore", "--id", good)
    assert (done.code, done.restored, done.error) == (0, 20, "")


def test_keys_that_were_evicted_again_fail_a_restore_and_other_evictions_warn(backup, monkeypatch):
    monkeypatch.setattr("dynacache.cli.backup.survival.SAMPLE_COUNT", 200)
    source, config = VirtualClient(1), Config(storage=StorageSettings(limit_bytes=4_000_000, eviction="lru"))
    source.namespace("many").set_many({f"key:{index}": bytes(10_000) for index in range(600)})
    source.namespace("few").set_many({f"key:{index}": bytes(10_000) for index in range(10)})
    backup(source, "create")
    cache = VirtualClient(1, now_s=110.0, config=config)
    failed = backup(cache, "restore", "--namespace", "many")
    assert failed.code == 1
    assert failed.evicted_entries == 600 - cache.node.engine.store.held()[0]
    assert failed.evicted_keys == pytest.approx(failed.evicted_entries, rel=0.2)
    assert "does not fit" in failed.error
    warned = backup(cache, "restore", "--namespace", "few")
    assert (warned.code, warned.evicted_keys) == (0, 0)
    assert f"lack of memory: {warned.evicted_entries} on n1:1" in warned.error


def with_tokens(*names, size=1, first_byte=1):
    cache = VirtualClient(size, config=attrs.evolve(Config(), network=attrs.evolve(Config().network, secret="s" * 32)))
    for byte, name in enumerate(names, first_byte):
        grant = {"name": name, "role": "write", "hash": f"{byte:02x}" * 32, "namespaces": [""], "prefixes": ["a:"]}
        cache.command("token_create", grant)
    return cache


def test_tokens_are_restored_on_request_unless_revoked(backup):
    source, cache = with_tokens("web", "jobs", "old", size=3), with_tokens()
    source.command("token_revoke", {"token_id": "03" * 8})
    assert "hash" not in source.report("tokens")["tokens"][0]
    assert backup(source, "create").tokens == 2
    assert backup(cache, "restore").tokens == cache.report("tokens")["tokens"] == []
    for _ in range(2):
        assert backup(cache, "restore", "--tokens").tokens == ["jobs", "web"]
    assert cache.node.token_admin.tokens.valid == source.node.token_admin.tokens.valid
    cache.command("token_revoke", {"token_id": "01" * 8})
    done = backup(cache, "restore", "--tokens")
    assert (done.code, done.tokens) == (0, ["jobs"])


def test_a_token_that_cannot_be_restored_fails_the_restore(backup):
    backup(with_tokens("web", "jobs"), "create")
    taken = backup(with_tokens("web", first_byte=9), "restore", "--tokens")
    assert (taken.code, taken.tokens) == (1, ["jobs"])
    assert "token web was not restored: a token named web exists" in taken.error
    assert "need a cluster secret" in backup(VirtualClient(1), "restore", "--tokens").error


def test_a_backup_after_a_loss_keeps_the_fuller_one_and_says_so(backup):
    source, cache = VirtualClient(1), VirtualClient(1, now_s=110.0)
    source.set_many(KEYS)
    cache.set("left", 1)
    full, first = backup(source, "create").id, backup(cache, "create", "--keep", "1")
    cache.fake.run(1.0)
    second = backup(cache, "create", "--keep", "1")
    assert (first.code, first.deleted, second.deleted) == (0, [], [first.id])
    assert f"only 1 key, so backup {full} with 20 keys was not deleted" in second.error
    cache.set_many(dict(list(KEYS.items())[:9]))
    cache.fake.run(1.0)
    refilled = backup(cache, "create", "--keep", "1")
    assert (refilled.deleted, refilled.error) == ([full, second.id], "")


def test_excluding_a_namespace_that_does_not_exist_warns(backup):
    cache = VirtualClient(1)
    cache.namespace("plain").set("k", 1)
    cache.namespace("empty").configure({"sliding": True})
    done = backup(cache, "create", "--exclude", "plain", "--exclude", "empty", "--exclude", "plian")
    assert (done.code, done.keys) == (0, 0)
    assert done.warnings == ["--exclude plian left out nothing: that namespace has no keys and no settings"]


@pytest.mark.parametrize("action", ["verify", "restore"])
def test_skipping_a_newer_incomplete_backup_warns(backup, tmp_path, action):
    cache, ids = VirtualClient(1), []
    cache.set("k", 1)
    for _ in range(3):
        cache.fake.run(1.0)
        ids.append(backup(cache, "create").id)
    for each in (ids[0], ids[2]):
        (tmp_path / each / "manifest.json").unlink()
    done = backup(cache, action)
    assert (done.code, done.id, len(done.warnings)) == (0, ids[1], 1)
    assert done.error.startswith(f"warning: skipped the newer backup {ids[2]}: it has no manifest")
    assert backup(cache, action, "--id", ids[1]).error == ""


def test_a_failure_to_delete_says_that_the_backup_was_made(backup, monkeypatch, tmp_path):
    def refuse(*_):
        raise PermissionError("Access Denied")

    cache = VirtualClient(1)
    cache.set_many(KEYS)
    first = backup(cache, "create").id
    monkeypatch.setattr("dynacache.cli.backup.targets.Folder.delete", refuse)
    done = backup(cache, "create", "--keep", "1")
    (second,) = {each.name for each in tmp_path.iterdir()} - {first}
    assert done.code == 1
    assert f"created backup {second}, but --keep could not delete older ones: Access Denied" in done.error
