"""The carts of the guide to conflicts lose no addition in a network partition, in the simulator and in the demo."""

import contextlib
import re

import pytest
import trio

import dynacache
from dynacache.cli import main
from dynacache.cli.demo.cluster import free_first_port
from sim.cluster import SimulatedCluster
from tests.pages import ROOT, read

pytestmark = pytest.mark.slow

GUIDE = read(ROOT / "docs/guides/conflicts.md")
CUSTOMERS = range(20)


@pytest.fixture(scope="module")
def guide():
    """The names that the guide's code defines."""
    with dynacache.Client("memory://conflicts-guide") as cache:
        names = {"cache": cache}
        exec("".join(re.findall(r"^```python\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)), names)
    return names


def shop(guide, cache, article):
    for customer in CUSTOMERS:
        guide["add_to_cart"](cache, f"cart:{customer}", article)
        guide["add_to_hash"](cache, f"hash:{customer}", article)
        guide["add_to_hash"](cache, f"hash:{customer}", "bag")


def check(guide, cache):
    for customer in CUSTOMERS:
        key = f"cart:{customer}"
        values = cache.fetch(key, siblings=True, level="all").values
        assert len(values) > 1
        assert cache.get(key, merge=guide["merge"], level="all") == {"tea", "cake", "milk"}
        guide["add_to_cart"](cache, key, "jam")
        assert cache.fetch(key, siblings=True, level="all").values == [{"tea", "cake", "milk", "jam"}]
        assert cache.hash(f"hash:{customer}").get_all(level="all") == {"tea": 1, "cake": 1, "milk": 1, "bag": 3}


def test_a_removal_survives_a_concurrent_change_of_another_article(guide):
    with dynacache.Client("memory://conflicts-guide") as cache:
        guide["set_quantity"](cache, "dora", "tea", 2)
        found = cache.fetch("dora", siblings=True)
        guide["set_quantity"](cache, "dora", "tea", 0)
        cache.set("dora", found.value | {"milk": [1, 3]}, context=found.version)
        assert cache.get("dora", merge=guide["latest"]) == {"tea": [2, 0], "milk": [1, 3]}


def test_in_the_simulator(guide):
    with contextlib.closing(SimulatedCluster.start(seed=1, nodes=5)) as cluster:
        phone, laptop = cluster.client(), cluster.client()
        shop(guide, phone, "tea")
        cluster.partition(["n1", "n2", phone], ["n3", "n4", "n5", laptop])
        cluster.advance(40)  # until the idle links have timed out, because an increment is not retried
        shop(guide, phone, "cake")
        shop(guide, laptop, "milk")
        cluster.settle()
        check(guide, phone)


@pytest.mark.processes
@pytest.mark.timeout(300)
def test_on_the_demo_cluster(guide, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    port = free_first_port(4)
    url = re.search(r"`(dynacache://.*?)`", GUIDE)[1] + "&timeout=30s"
    phone_url, laptop_url = (url.replace("7400", str(each)) for each in (port, port + 2))

    async def cross():
        async with dynacache.connect(phone_url) as cache:
            await cache.report("status", address=f"127.0.0.1:{port + 2}", timeout=1)

    try:
        assert main(["demo", "up", "--nodes", "4", "--port", str(port)]) == 0
        with dynacache.Client(phone_url) as phone, dynacache.Client(laptop_url) as laptop:
            shop(guide, phone, "tea")
            assert main(["demo", "partition", "n1,n2", "n3,n4"]) == 0
            shop(guide, phone, "cake")
            shop(guide, laptop, "milk")
            with pytest.raises(dynacache.UnavailableError, match="demo heal"):
                trio.run(cross)
            assert main(["demo", "heal"]) == 0
            check(guide, phone)
    finally:
        assert main(["demo", "down"]) == 0
