"""Every report of hits, misses and errors agrees with what the callers got, whatever their interface."""

import dataclasses
import json
from collections import Counter
from contextlib import ExitStack, contextmanager
from random import Random

import attrs
import pytest

from dynacache import Client
from dynacache.cli import main
from dynacache.common.wire.messages import PING
from dynacache.errors import WrongType
from tests.processes.nodes import HOST, free_ports, until
from tests.server.gateway.resp.link import NIL, Link, error_of, port_of
from tests.server.gateway.web import Web, metric

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SHARE_STORED = {"": 0.3, "1": 0.8, "2": 0.5}
"""By namespace. Redis clients select the last two as databases."""
STRONG = "2"
KEYS = 10
SCRIPT = "return redis.call('GET', KEYS[1])"

Old = dataclasses.make_dataclass("Product", [("name", str)])
New = dataclasses.make_dataclass("Product", [("name", str), ("price", int)])


@attrs.frozen
class Caller:
    """The connections to one namespace at one node. Each read returns whether each of its keys was found."""

    cache: Client
    link: Link
    web: Web
    name: str

    def get(self, n):
        return [self.cache.get(f"text:{n}") is not None]

    def fetch(self, n):
        return [self.cache.fetch(f"text:{n}").found]

    def exists(self, n):
        return [self.cache.exists(f"text:{n}")]

    def get_many(self, _):
        keys = [f"text:{n}" for n in range(KEYS)]
        found = self.cache.get_many(keys)
        return [key in found for key in keys]

    def model(self, n):
        return [self.cache.get(f"model:{n}", type=New) is not None]

    def fetched_model(self, n):
        return [self.cache.fetch(f"model:{n}", type=New).found]

    def models(self, n):
        return [bool(self.cache.get_many([f"model:{n}"], type=New))]

    def http(self, n):
        return [self.web("GET", f"/api/v1/cache/text:{n}?namespace={self.name}").status == 200]

    def redis_pipeline(self, n):
        return [reply != NIL for reply in self.link.pipeline([f"GET text:{n}", f"GET text:{KEYS - 1 - n}"])]

    def mget(self, n):
        return [reply != NIL for reply in self.link(f"MGET text:{n} text:{KEYS - 1 - n}")]

    def multi(self, n):
        *_, (ttl, value) = self.link.pipeline(["MULTI", f"TTL text:{n}", f"GET text:{n}", "EXEC"])
        return [ttl != -2, value != NIL]

    def script(self, n):
        return [self.link("EVAL", SCRIPT, 1, f"text:{n}") != NIL]

    def getex(self, n):
        return [self.link(f"GETEX text:{n} EX 900") != NIL]

    def bit_of_string(self, n):
        return [self.link(f"GETBIT text:{n} 1") == 1]

    def quorum(self, n):
        return [self.cache.get(f"text:{n}", level="quorum") is not None]

    def batch(self, n):
        with self.cache.atomic() as batch:
            batch.get(f"text:{n}")
        return [batch.results[0] is not None]

    def load(self, n):
        key = f"load:{n}"
        loads = []
        self.cache.get_or_load(key, lambda: loads.append(key) or b"v", ttl=900)
        return [not loads]

    def load_model(self, n):
        key = f"loaded model:{n}"
        loads = []

        def product() -> New:
            loads.append(key)
            return New("tea", 1)

        self.cache.get_or_load(key, product, ttl=900)
        return [not loads]

    def native_hash(self, n):
        return [bool(self.cache.hash(f"hash:{n}").get_all())]

    def redis_hash(self, n):
        return [bool(self.link(f"HGETALL hash:{n}"))]

    def hash_in_multi(self, n):
        *_, (value,) = self.link.pipeline(["MULTI", f"HGET hash:{n} field", "EXEC"])
        return [value != NIL]

    def failures(self):
        """Make a call fail through each interface, and return how many."""
        with pytest.raises(WrongType):
            self.cache.get("hash:0")
        assert error_of(self.link("LLEN hash:0")).startswith("WRONGTYPE")
        assert error_of(self.link("GETBIT hash:0 1")).startswith("WRONGTYPE")
        assert error_of(self.link("INCR hash:0")).startswith("WRONGTYPE")
        body = {"key": "hash:0", "namespace": self.name}
        assert self.web("POST", "/api/v1/cache/increment", body).status == 409
        *_, inside = self.link.pipeline(["MULTI", "INCR hash:0", "LLEN hash:0", "LLEN hash:1", "EXEC"])
        *_, (joined, _) = self.link.pipeline(["MULTI", "INCR hash:0", "EXPIRE hash:0 900", "EXEC"])
        assert all(error_of(reply).startswith("WRONGTYPE") for reply in (*inside, joined))
        assert error_of(self.link("EVAL", "return redis.error_reply('no')", 1, "k"))
        return 10

    def refusals(self):
        """Make calls that are refused before they reach a key, and return how many."""
        commands = ["XADD stream * a 1", "HEXPIRE hash:0 9 FIELDS 1 field", "SET a b EX 0", "GET", "LMOVE a b UP UP"]
        assert all(error_of(self.link(command)).startswith("ERR") for command in commands)
        assert self.web("POST", "/api/v1/cache", {"value": "without a key"}).status == 400
        return len(commands) + 1


OF_STRINGS = ("get", "fetch", "exists", "get_many", "model", "fetched_model", "models", "http", "redis_pipeline")
OF_STRINGS += ("mget", "multi", "script", "getex", "bit_of_string")
READS = (*OF_STRINGS, "quorum", "batch", "load", "load_model", "native_hash", "redis_hash", "hash_in_multi")


def fill(cache, name):
    for n in range(round(SHARE_STORED[name] * KEYS)):
        cache.set(f"text:{n}", b"v")
        cache.set(f"model:{n}", Old("tea") if n % 2 else New("tea", 1))
        if name != STRONG:
            cache.hash(f"hash:{n}").set("field", b"v")
            cache.set(f"loaded model:{n}", Old("tea"))


@contextmanager
def callers_of(processes):
    """Fill the namespaces, and connect to each at each node."""
    with ExitStack() as stack:
        client = stack.enter_context(Client(f"{HOST}:{processes[0].port}", timeout=60))
        client.namespace(STRONG).configure({"mode": "strong"}, level="all")
        callers = []
        for name in SHARE_STORED:
            fill(client.namespace(name), name)
            for process in processes:
                link = stack.enter_context(Link(port_of(process)))
                link("SELECT", name or 0)
                callers.append(Caller(client.namespace(name), link, Web.of(process), name))
        yield callers


def read_at_random(callers, random):
    """Return how many reads found a value, and how many did not, by namespace."""
    work = [(name, read) for name in SHARE_STORED for read in (OF_STRINGS if name == STRONG else READS)] * 6
    random.shuffle(work)
    got = Counter()
    for name, read in work:
        caller = random.choice([each for each in callers if each.name == name])
        got.update((name, found) for found in getattr(caller, read)(random.randrange(KEYS)))
    return got


def keyspace_counts(links):
    fields = [line.split(":") for link in links for line in link("INFO stats").decode().split() if ":" in line]
    return [sum(int(value) for name, value in fields if name == f"keyspace_{end}") for end in ("hits", "misses")]


@pytest.mark.parametrize("count", [1, 3])
def test_a_mix_of_reads(nodes, capsys, count):
    options = ("--http-port", "0", "--resp-port", "0", "--set", "cluster.replication_factor=2")
    processes = nodes.found(free_ports(count), *options)
    web = Web.of(processes[0])

    def command(*words):
        capsys.readouterr()
        assert main([*words, "--server", f"{HOST}:{processes[0].port}", "--output", "json"]) == 0
        return json.loads(capsys.readouterr().out)

    def total(name, **labels):
        return sum(metric(process, name, **labels) for process in processes)

    def served(name):
        return web("GET", "/api/v1/cache/stats").json[name]

    with callers_of(processes) as callers:
        errors = total("errors_total")  # a strong namespace refuses its first writes until it has formed
        errors += sum(caller.failures() for caller in callers if caller.name != STRONG)
        requests = total("requests_total")
        refusals = sum(caller.refusals() for caller in callers)
        errors += refusals
        requests += refusals
        assert total("requests_total") == requests
        got = Counter({("", *callers[0].bit_of_string(0)): 1})
        assert total("requests_total") == requests + 1, "it has taken two steps"
        got += read_at_random(callers, Random(count))  # no scrape may see a hit before its correction
        hits, misses = (sum(got[name, found] for name in SHARE_STORED) for found in (True, False))
        until(lambda: served("misses") >= misses, 60, "the client has reported the values of another type")
        assert keyspace_counts(caller.link for caller in callers[:count]) == [hits, misses]

    assert (served("hits"), served("misses")) == (hits, misses)
    by_reason = command("misses", "--since-start")["by_reason"]
    assert sum(by_reason.values()) == total("misses_total") == misses
    assert by_reason["other_type"] == total("misses_total", reason="other_type") > 0
    assert (total("hits_total"), total("errors_total")) == (hits, errors)
    shown = command("stats")
    ratios = {row["name"]: row["hit_ratio"] for row in shown["namespaces"]}
    tolerance = 0.0001 if count == 1 else 0.1  # `stats` adds rates, and each node has run for another time
    for name in SHARE_STORED:
        label = name or "(default)"
        counted = [total("namespace_requests_total", cache_namespace=label, outcome=end) for end in ("hit", "miss")]
        assert counted == [got[name, True], got[name, False]]
        assert ratios[name] == pytest.approx(counted[0] / sum(counted), abs=tolerance)
    assert shown["cluster"]["hit_ratio"] == pytest.approx(hits / (hits + misses), abs=tolerance)

    def dashboard():
        totals = web("GET", "/api/v1/cluster").json["totals"]
        return totals["hits"], totals["misses"], totals["errors"]

    until(lambda: dashboard() == (hits, misses, errors), 60, "the dashboard agrees")


def test_a_hit_that_a_client_corrects_makes_no_metric_decrease(nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0")
    with Client(f"{HOST}:{node.port}", timeout=60) as cache, node.call() as caller:
        cache.set("k", 1)
        cache.get("k")
        assert metric(node, "hits_total") == 1
        caller.ask(PING, 1, None, [b"k"])
        assert (metric(node, "hits_total"), metric(node, "namespace_requests_total", outcome="hit")) == (1, 1)
        cache.get("k")
        assert (metric(node, "hits_total"), metric(node, "misses_total")) == (1, 1)
