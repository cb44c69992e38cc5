"""The router of a client with a zone, as nodes disagree, start and change."""

import threading

import attrs
import pytest

from dynacache import NearCache
from dynacache.client.near import NearStore
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.routing.zones import ZoneRouter
from dynacache.client.settings import parse_settings
from dynacache.common.placement.identity import location
from dynacache.errors import InvalidRequest
from dynacache.types import MEMBER_SLOW
from tests.client.routers import KEYS, entry, owners_of, table

DEAD = 2
REQUESTS = Requests(Options(), b"client")


def members_in(*zones):
    return table(*(attrs.evolve(entry(number), zone=zone) for number, zone in enumerate(zones, 1)))


THREE = members_in("a", "b", "c")
KEY = next(key for key in KEYS if owners_of(key, THREE)[0] == "n2")


class Client:
    def __init__(self, zone="a", members=THREE):
        self.members = members
        self.router = ZoneRouter(zone=zone, needs_first_owner=bool).with_seeds([("seed", 1)])
        self.warnings, self.pinged, self.hot = [], set(), {}
        self.router.on_suspect = lambda endpoint, _: self.pinged.add(endpoint.node_id)
        self.router.on_hot = self.hot.__setitem__

    def hears(self, node, local_reads, states=None, hot=()):
        source = self.router.endpoint_at((f"10.0.0.{node[1:]}", 7400))
        self.router.update(self.members.to_wire(), states or {}, 0.0, source=source)
        if warning := self.router.learn_reads(node, local_reads, list(hot)):
            self.warnings.append(warning)
        return self

    def reader(self, key=KEY, now_s=0.0):
        return self.router.choose_for(REQUESTS.get(key), now_s).node_id


def test_reads_follow_the_cluster_on_and_off():
    client = Client()
    for is_on in (False, True, False, True):
        for node in ("n1", "n2", "n3"):
            client.hears(node, is_on)
        assert client.reader() == ("n1" if is_on else "n2")
    assert len(client.warnings) == 1
    assert "local reads are off" in client.warnings[0]


def test_only_a_read_whose_result_is_kept_or_decides_a_write_leaves_the_zone():
    router = Client().hears("n2", True).router
    near = attrs.evolve(REQUESTS, near_store=NearStore(NearCache(1), float, threading.RLock(), None))
    local = [REQUESTS.get(KEY), REQUESTS.range(KEY, 1), near.exists(KEY), near.ttl(KEY), near.length(KEY)]
    first = [REQUESTS.fetch(KEY), near.get(KEY), near.range(KEY, 1), *near.get(b"other").for_keys([KEY])]
    assert {router.choose_for(call, 0.0).node_id for call in local} == {"n1"}
    assert {router.choose_for(call, 0.0).node_id for call in first} == {"n2"}


def test_the_local_owner_is_not_read_against_its_word_and_pings_settle_the_disagreement():
    client = Client().hears("n2", True).hears("n1", False)
    assert client.router.preferred_owner(KEY, REQUESTS.get(KEY).message) is None
    assert client.reader() == "n2"
    assert client.pinged == {"n1", "n2"}
    assert client.hears("n1", True).reader() == "n1"
    assert client.warnings == []


def test_a_node_that_has_local_reads_causes_no_warning_while_it_takes_all_members_for_dead():
    assert Client().hears("n1", True, dict.fromkeys(("n1", "n2", "n3"), DEAD)).warnings == []


def test_the_word_of_a_dead_node_does_not_count():
    client = Client().hears("n3", True).hears("n2", False, {"n3": DEAD})
    assert client.reader() == "n2"
    assert not client.pinged


def test_a_node_that_does_not_know_yet_gets_no_local_reads_and_causes_no_warning():
    client = Client().hears("n1", None).hears("n3", True)
    assert client.reader() == "n2"
    assert client.warnings == []


@pytest.mark.parametrize(
    ("zones", "said"),
    [(("b", "c", "c"), "the nodes' zones are 'b', 'c'"), (("", "", ""), "the nodes have no zones")],
)
def test_the_warning_names_the_zones_that_exist(zones, said):
    client = Client(members=members_in(*zones)).hears("n1", True).hears("n2", True)
    [warning] = client.warnings
    assert warning.startswith("reads do not stay in the zone 'a'")
    assert said in warning
    assert [client.reader(key) for key in KEYS] == [owners_of(key, client.members)[0] for key in KEYS]


@pytest.mark.parametrize(
    ("zone", "zones"),
    [("A", "abc"), ("a", "aAb"), ("a", [location(zone, f"host-{zone}") for zone in "abc"])],
    ids=["another case", "the exact name wins", "workers"],
)
def test_a_zone_is_found_by_its_name(zone, zones):
    client = Client(zone, members_in(*zones)).hears("n2", True)
    assert {client.reader(key) for key in KEYS} == {"n1"}


def test_a_key_without_an_owner_in_the_zone_is_read_at_its_first_owner():
    client = Client(members=members_in(*"abcde")).hears("n2", True)
    owners = [owners_of(key, client.members) for key in KEYS]
    expected = ["n1" if "n1" in each else each[0] for each in owners]
    assert [client.reader(key) for key in KEYS] == expected
    groups = client.router.group_reads(KEYS, ())
    assert sorted(key for group in groups for key in group) == sorted(KEYS)
    assert all(len({client.reader(key) for key in group}) == 1 for group in groups if group)


@pytest.mark.parametrize("state", [DEAD, MEMBER_SLOW])
def test_an_owner_that_writes_do_not_wait_for_gets_no_reads(state):
    client = Client().hears("n2", True, {"n1": state})
    assert client.reader() == "n2"
    assert client.hears("n2", True).reader() == "n1"


def test_one_read_tests_a_failed_owner_after_its_backoff():
    client = Client().hears("n2", True)
    client.router.endpoint_at(("10.0.0.1", 7400)).failed(0.0, 3)
    assert [client.reader(now_s=now_s) for now_s in (0.5, 1.5, 1.5)] == ["n2", "n1", "n2"]


def test_a_strong_namespace_is_read_at_its_first_owner():
    client = Client().hears("n2", True)
    client.router.learn_strong(["bank"])
    calls = [REQUESTS.of_namespace("bank").get(key) for key in KEYS]
    assert all(client.router.choose_for(call, 0.0) is client.router.preferred_owner(call.key) for call in calls)


def test_hot_keys_are_spread_only_while_reads_are_not_local():
    client = Client().hears("n2", False, hot=[7])
    assert client.hot == {"n2": [7]}
    assert client.hears("n3", True, hot=[8]).hot == {"n2": None, "n3": None}
    assert client.hears("n3", False, hot=[8]).hot == {"n2": [7], "n3": [8]}


def test_a_forked_process_reads_locally_at_once_and_does_not_warn_again():
    client = Client().hears("n2", False).hears("n2", True)
    client.router = client.router.copy()
    assert client.reader() == "n1"
    assert len(client.hears("n2", False).warnings) == 1


@pytest.mark.parametrize(
    ("address", "given", "variable", "zone"),
    [
        ("host", None, "a", "a"),
        ("host", None, " a\n", "a"),
        ("host", None, "", ""),
        ("host", "", "a", ""),
        ("host", 2, "\0", "2"),
        ("dynacache://host?zone=b", None, "a", "b"),
        ("dynacache://host?zone=", None, "a", ""),
        ("dynacache://host?zone=b", "c", "a", "c"),
        ("memory://", None, "a", ""),
    ],
)
def test_the_argument_overrides_the_url_and_that_the_environment(address, given, variable, zone):
    assert parse_settings(address, 1, 1, {"DYNACACHE_ZONE": variable}, zone=given).zone == zone


@pytest.mark.parametrize("zone", [True, 1.5, b"a", ["a"], "a\nb", "\udcff", "z" * 65, "a;machine=m"])
def test_a_bad_zone_is_refused_with_its_source(zone):
    with pytest.raises(InvalidRequest, match=r"^zone: got .*--zone"):
        parse_settings("host", 1, 1, zone=zone)
    with pytest.raises(InvalidRequest, match=r"^DYNACACHE_ZONE: got"):
        parse_settings("host", 1, 1, {"DYNACACHE_ZONE": zone})
