"""Backups and restores on node cores in virtual time."""

import random

import attrs
import pytest

from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.loader import Loader
from dynacache.cli.backup.restore import Restore
from dynacache.common.namespaces.settings import DEFAULTS
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import ERROR, RESTORE
from dynacache.config import Config
from dynacache.core.backup.entries import PLAIN, Entry, Value, unpack_entry
from dynacache.core.backup.records import entry_of, record_of
from dynacache.core.repair.hints.replay import HintReplay
from dynacache.core.versioning.records import packed
from dynacache.errors import (
    InvalidRequest,
    NotEnoughReplicas,
    PermissionDenied,
    UnavailableError,
    UncertainError,
)
from dynacache.types import Level
from tests.cli.backup.fakes import CONTENTS, KEY_COUNT, VirtualClient, contents, fill

DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def source():
    cache = VirtualClient()
    fill(cache)
    return cache


@pytest.fixture(scope="module")
def backup(source):
    return source.back_up()


def later(size=3, after_s=10.0, **options):
    """Return a new cluster that starts after the others have been backed up."""
    return VirtualClient(size, now_s=100.0 + after_s, **options)


def items(backup):
    archive, backup_id, manifest = backup
    return [item for index, chunk in enumerate(manifest.chunks) for item in archive.read(backup_id, index, chunk)]


@pytest.mark.parametrize("size", [1, 5])
def test_every_type_is_restored_into_another_size_and_twice_is_as_once(source, backup, size):
    cache = later(size)
    assert cache.restore(backup) == {"restored": KEY_COUNT}
    assert contents(cache) == contents(source) == CONTENTS
    for key, namespace in (("{user:7}:cart", ""), ("text", "sessions"), ("text", "")):
        assert cache.expiry_ms(key, namespace) == source.expiry_ms(key, namespace)
    assert cache.restore(backup) == {"kept": KEY_COUNT}
    assert cache.restore(backup, overwrite=True) == {"restored": KEY_COUNT}
    assert contents(cache) == CONTENTS


def test_restored_keys_take_further_writes(backup):
    cache = later()
    cache.restore(backup)
    assert cache.increment("counter") == 8
    assert cache.hash("hash").increment("visits") == 6
    assert cache.sorted_set("scores").increment("x", 1) == 4.5
    cache.set_of("set").remove("a")
    cache.list("list").push_left("left")
    cache.list("list").push_right("right")
    cache.list("list").insert_before(128, "middle")
    assert cache.set_of("set").members(level="all") == {b"b", 3}
    assert cache.list("list").range(level="all") == ["left", "first", *range(128), "middle", *range(128, 300), "right"]


def test_two_restores_that_miss_each_other_do_not_add_up(backup):
    for item in items(backup):
        entry = unpack_entry(item.entry)
        first, second = (record_of(entry, None, ActorIssuer(node), 1 << 16, 1 << 16, 0) for node in (1, 2))
        merged = unpack_entry(entry_of(packed.merge(first, second), 0).packed())
        assert (merged.values[0], merged.members) == (entry.values[0], entry.members)


def test_what_happened_since_is_not_overridden_unless_asked():
    cache = VirtualClient()
    fill(cache)
    backup = cache.back_up()
    cache.set("text", "newer")
    cache.increment("counter")
    cache.set_of("set").remove("a")
    cache.delete("hash")
    cache.sorted_set("scores").remove("x", "y")
    cache.touch(b"\x00\xffbinary", 0.05)
    cache.invalidate_tag("red")
    cache.invalidate_pattern("li*")
    cache.command("namespace_drop", {"name": "sessions"})
    cache.fake.run(15.0)

    assert cache.restore(backup) == {"kept": 7, "deleted": 3, "invalidated": 3}
    assert cache.job.notes == ["namespace sessions: was dropped since"]
    assert not any(map(cache.exists, ("hash", "scores", b"\x00\xffbinary", "json", "list")))

    assert cache.restore(backup, undelete=True) == {"kept": 7, "restored": 6}
    changed = {"values": ["newer", *CONTENTS["values"][1:]], "counter": 8, "set": {b"b", 3}}
    assert contents(cache) == CONTENTS | changed

    cache.set_of("set").add("extra")
    cache.delete("bits")
    cache.set("bits", "another type")
    assert cache.restore(backup, overwrite=True) == {"restored": KEY_COUNT}
    assert contents(cache) == CONTENTS


def _write(cache):
    cache.set("key", "newer", level="one")


def _delete(cache):
    cache.delete("key", level="one")


def _invalidate(cache):
    cache.invalidate_tag("tag", level="one", strict=False)


@pytest.mark.parametrize(("change", "expected"), [(_write, "newer"), (_delete, None), (_invalidate, None)])
def test_a_change_that_the_restore_could_not_see_still_wins(change, expected):
    source = VirtualClient(1)
    source.set("key", "old", tags=["tag"])
    backup, cache = source.back_up(), later()
    cache.fake.cut_link("n3", "n1")
    cache.fake.cut_link("n3", "n2")
    cache.fake.run(0.1)
    cache.via = "n3"
    change(cache)
    cache.fake.run(1.0)
    cache.via = "n1"
    assert cache.restore(backup) == {"restored": 1}
    cache.fake.heal()
    cache.fake.run(8.0)
    assert cache.get("key", level="all") == expected


def test_an_evicted_tombstone_still_protects_its_key_and_an_evicted_value_comes_back():
    cache = VirtualClient()
    cache.set_many({"deleted": 1, "evicted": 2}, level="all")
    backup = cache.back_up()
    cache.delete("deleted", level="all")
    for node in cache.fake.nodes.values():
        node.engine.absence.evict_tombstone(cache.fake.partition(b"deleted"), b"deleted")
        assert node.engine.evictor.evict_one()
    cache.fake.run(15.0)
    assert cache.restore(backup) == {"unsure": 1, "restored": 1}
    assert cache.get_many(["deleted", "evicted"], level="all") == {"evicted": 2}
    assert cache.restore(backup, undelete=True) == {"restored": 1, "kept": 1}


def test_collected_tombstones_protect_their_keys_and_then_the_restore_is_refused():
    defaults = Config()
    config = attrs.evolve(
        defaults,
        storage=attrs.evolve(defaults.storage, gc_grace_min_ms=8_000, gc_grace_max_ms=60_000),
        hints=attrs.evolve(defaults.hints, lifetime_ms=1_000),
        coordination=attrs.evolve(defaults.coordination, longest_timeout_ms=5_000),
    )
    cache = VirtualClient(config=config)
    cache.set("key", 1)
    backup = cache.back_up()
    cache.delete("key", level="all")
    cache.fake.run(45.0)
    assert cache.fake.holders(b"key") == []
    assert cache.restore(backup) == {"deleted": 1}
    cache.fake.run(20.0)
    with pytest.raises(InvalidRequest, match=r"could bring deleted keys back.*--undelete"):
        cache.restore(backup)
    assert cache.restore(backup, undelete=True) == {"restored": 1}


def test_a_new_cluster_takes_a_backup_of_any_age(backup):
    cache = later(1, after_s=400 * DAY_MS / 1000)
    bootstrap = cache.node.members.bootstrap
    founders = (("n1", cache.node.turn.now_ms - 1_000 << 16),)
    bootstrap.outcome = attrs.evolve(
        bootstrap.outcome, record=attrs.evolve(bootstrap.outcome.record, founders=founders)
    )
    assert cache.restore(backup) == {"restored": KEY_COUNT}
    cache.fake.run(30.0)
    assert contents(cache) == CONTENTS


def test_ttls_keep_running_and_respect_the_namespace():
    source = VirtualClient(1)
    source.set("short", 1, ttl=5)
    source.set("sliding", 1, ttl=100, sliding=True)
    source.namespace("capped").set_of("forever").add(1)
    source.namespace("defaulted").set("forever", 1)
    backup, cache = source.back_up(), later(1, after_s=50)
    cache.namespace("capped").configure({"maximum_ttl_ms": 60_000})
    cache.namespace("defaulted").configure({"default_ttl_ms": 60_000})
    assert cache.restore(backup) == {"restored": 3, "expired": 1}
    assert cache.expiry_ms("forever", "defaulted") == 0
    assert 0 < cache.expiry_ms("forever", "capped") <= cache.node.turn.now_ms + 60_000
    assert cache.get("sliding") == 1
    cache.fake.run(70.0)
    assert cache.get("sliding") == 1


def test_members_keep_their_own_tags():
    source = VirtualClient(1)
    source.set_of("set").add("a", tags=["first"])
    source.set_of("set").add("b", tags=["second"])
    source.list("list").push_right("plain")
    source.list("list").push_right("tagged", tags=["second"])
    backup, restored = source.back_up(), later(1)
    restored.restore(backup)
    for cache in (source, restored):
        cache.set_of("set").add("c")
        cache.invalidate_tag("second")
        assert (cache.set_of("set").members(), cache.list("list").range()) == ({"a", "c"}, ["plain"])
        cache.invalidate_tag("first")
        assert not cache.exists("set")


def test_replicas_that_differ_are_merged(monkeypatch):
    cache = VirtualClient(repair=False)
    cache.set("deleted", 1, level="all")
    cache.fake.cut_link("n3", "n1")
    cache.fake.cut_link("n3", "n2")
    cache.fake.run(0.1)
    cache.delete("deleted")
    for cache.via in ("n1", "n3"):
        cache.set("siblings", cache.via, level="one")
        cache.increment("counter", 5, level="one")
        cache.hash("hash").increment("n", 2, level="one")
        cache.sorted_set("scores").increment("m", 1.5, level="one")
        cache.bitmap("bits").set(int(cache.via[1]), level="one")
        cache.hyperloglog("distinct").add(*(f"{cache.via}-{index}" for index in range(20)), level="one")
    monkeypatch.setattr(HintReplay, "tick", lambda _: None)
    cache.fake.heal()
    cache.fake.run(1.0)
    assert cache.fake.record("n3", b"deleted")[1] == packed.VALUE

    restored = later(1)
    assert restored.restore(cache.back_up(Level.ALL)) == {"restored": 6}
    assert (restored.get("siblings"), [each.value for each in restored.fetch("siblings", siblings=True).siblings]) == (
        "n3",
        ["n1"],
    )
    assert restored.get("counter") == 10
    assert restored.hash("hash").get("n") == 4
    assert restored.sorted_set("scores").score("m") == 3
    assert list(restored.bitmap("bits").positions()) == [1, 3]
    assert restored.hyperloglog("distinct").count() == 40


@pytest.mark.parametrize("expires_before_the_backup", [False, True])
def test_a_sibling_behind_an_expired_value_is_restored(expires_before_the_backup):
    cache = VirtualClient()
    absent = cache.fetch("cart", siblings=True).version
    cache.set("cart", "tea", context=absent, ttl=3600, level="all")
    cache.set("cart", "milk", context=absent, ttl=3, level="all")
    cache.fake.run(5 if expires_before_the_backup else 0)
    restored = later(after_s=10)
    assert restored.restore(cache.back_up()) == {"restored": 1}
    restored.fake.run(5)
    assert (restored.get("cart"), restored.get("cart", merge=list, level="all")) == (None, ["tea"])


@pytest.mark.slow
def test_large_partitions_and_large_records_are_exported_once_without_counting_as_reads():
    cache = VirtualClient(2)
    small = {f"{{tag}}:{index}": index for index in range(4_500)}
    cache.set_many(small, level="all")
    cache.set_many({f"key:{index}": index for index in range(3_000)}, level="all")
    cache.set("large", bytes(300_000), level="all")
    hits = sum(node.engine.hits for node in cache.fake.nodes.values())
    keys = [item.key.decode() for item in items(cache.back_up())]
    assert sorted(keys) == sorted([*small, *(f"key:{index}" for index in range(3_000)), "large"])
    assert sum(node.engine.hits for node in cache.fake.nodes.values()) - hits <= 2  # the large one


def test_a_backup_needs_its_level():
    cache = VirtualClient()
    cache.set("key", 1, level="all")
    cache.fake.kill("n3")
    assert cache.back_up()[2].keys == 1
    cache.fake.kill("n2")
    with pytest.raises(NotEnoughReplicas, match="1 of 2 replicas answered"):
        cache.back_up()
    assert cache.back_up(Level.ONE)[2].keys == 1


def test_settings_that_exist_are_kept_unless_overwritten(backup):
    cache = later(1)
    cache.namespace("sessions").configure({"sliding": True})
    cache.restore(backup, only={"sessions"})
    assert cache.job.notes == ["namespace sessions: kept its current settings"]
    assert not cache.exists("text")
    cache.restore(backup, overwrite=True)
    settings = cache.namespace("sessions").settings()["settings"]
    assert (settings["sliding"], settings["replication_factor"], settings["default_ttl_ms"] > 0) == (False, 0, True)
    assert cache.job.notes == ["namespace sessions: kept its replication factor, which cannot be changed"]


def test_the_settings_of_an_earlier_release_keep_their_meaning(backup):
    archive, backup_id, manifest = backup
    stored = DEFAULTS.to_map() | {"colocated": True, "notify_keyspace_events": "$xE"}
    cache = later(1)
    cache.restore((archive, backup_id, attrs.evolve(manifest, namespaces={"jobs": stored})), only={"jobs"})
    assert cache.namespace("jobs").settings()["settings"] == stored | {"notify_keyspace_events": "xE"}


def test_the_last_backup_is_known_to_every_node():
    cache = VirtualClient()
    assert cache.report("statistics")["last_backup_s"] == 0
    cache.command("backup_done", {"keys": 3, "size_bytes": 99})
    cache.fake.run(0.1)
    for node in cache.fake.nodes.values():
        found = node.statistics()
        assert (found["last_backup_keys"], found["last_backup_bytes"]) == (3, 99)
        assert 0 <= node.turn.now_ms // 1000 - found["last_backup_s"] <= 1


@pytest.mark.parametrize("entry", [b"", b"\xc1", Entry(PLAIN, 0, [Value(flags=8)]).packed(), Entry(3, 0, []).packed()])
def test_a_malformed_entry_is_refused(entry):
    cache = VirtualClient(1)
    reply = cache.fake.ask("n1", [RESTORE, b"key", entry])
    assert (reply[0], reply[2]) == (ERROR, InvalidRequest.code)
    assert cache.fake.holders(b"key") == []


def _change(cache, draw, key):
    kind, number, tags = key.split(":")[0], draw.randrange(5), draw.choice([[], ["a"], ["b"]])
    choice = draw.randrange(12)
    if choice == 0:
        cache.delete(key)
    elif choice == 1:
        cache.invalidate_tag(draw.choice("ab"))
    elif kind == "value":
        cache.set(key, number, tags=tags)
    elif kind == "counter":
        cache.increment(key, number)
    elif kind == "set":
        cache.set_of(key).add(number, tags=tags) if choice > 4 else cache.set_of(key).remove(number)
    elif kind == "hash":
        cache.hash(key).increment(str(number), 1)
    else:
        cache.list(key).push_left(number, tags=tags) if choice > 4 else cache.list(key).pop_right()


def _state(backup):
    entries = {item.key: unpack_entry(item.entry) for item in items(backup)}
    return {key: (entry.values[0].payload, entry.members) for key, entry in entries.items()}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_after_random_changes_a_restore_changes_nothing_and_an_overwrite_undoes_them(seed):
    draw, cache = random.Random(seed), VirtualClient()
    keys = [f"{kind}:{index}" for kind in ("value", "counter", "set", "hash", "list") for index in range(4)]

    def churn(count):
        for _ in range(count):
            cache.via = draw.choice(sorted(cache.fake.nodes))
            _change(cache, draw, draw.choice(keys))
        return cache.back_up()

    backup, changed = churn(150), churn(60)
    assert "restored" not in cache.restore(backup)
    assert _state(cache.back_up()) == _state(changed) != _state(backup)
    cache.restore(backup, overwrite=True)
    assert _state(cache.back_up()) == _state(changed) | _state(backup)


def test_strong_namespaces_are_included_and_a_deleted_key_stays_deleted(monkeypatch):
    source, cache = VirtualClient(), later(5)
    monkeypatch.setattr("dynacache.cli.backup.loader.wall_ms_now", lambda: 0)
    strong = source.namespace("config")
    strong.configure({"mode": "strong"})
    strong.set_many({"kept": 1, "deleted": b"2"})
    strong.set("expiring", 3, ttl=1_000)
    strong.set("short", 4, ttl=5)
    strong.increment("counter", 5)
    backup = source.back_up()

    assert cache.restore(backup) == {"restored": 4, "expired": 1}
    restored = cache.namespace("config")
    assert restored.settings()["settings"]["mode"] == "strong"
    assert restored.get_many(["kept", "deleted", "expiring"]) == {"kept": 1, "deleted": b"2", "expiring": 3}
    assert abs(cache.expiry_ms("expiring", "config") - source.expiry_ms("expiring", "config")) < 1_000
    assert restored.increment("counter") == 6
    restored.delete("deleted")
    assert cache.restore(backup) == {"kept": 3, "deleted": 1, "expired": 1}
    assert cache.restore(backup, undelete=True) == {"kept": 3, "restored": 1, "expired": 1}
    assert cache.restore(backup, overwrite=True) == {"restored": 4, "expired": 1}
    assert restored.get("counter") == 5


def test_an_unreadable_strong_namespace_is_named_with_its_cause_and_can_be_excluded():
    cache = VirtualClient()
    cache.namespace("pay").configure({"mode": "strong"})
    for name in ("", "pay", "other"):
        cache.namespace(name).set("key", 1)
    for name in ("n2", "n3"):
        del cache.fake.nodes[name]
    cache.node.reports.disk_statistics = lambda: {"disk_failed": 1}
    expected = "strong namespace pay: n1:1 cannot write to its disk; .*--exclude pay"
    with pytest.raises((UnavailableError, UncertainError), match=expected):
        cache.back_up(Level.ONE)
    archive, backup_id, _ = backup = cache.back_up(Level.ONE, exclude={"pay", "other"})
    assert [item.namespace for item in items(backup)] == [""]
    assert archive.look(backup_id).manifest.excluded == ["other", "pay"]


def test_namespaces_that_a_backup_lacks_are_found(source, backup):
    assert Restore(Cluster(source), *backup, only={"", "plain", "sessions", "typo"}).without_keys() == {"typo"}


def test_a_denial_stops_a_restore(backup):
    cache = later(1)
    loader = Loader(Cluster(cache), overwrite=False)

    def deny(calls):
        for call in calls:
            call.error = PermissionDenied("restore: not allowed")

    cache.run = deny
    with pytest.raises(PermissionDenied):
        loader.load(items(backup), lambda _: None)
    assert not loader.outcomes
