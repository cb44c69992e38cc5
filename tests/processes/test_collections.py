"""Every type on a real cluster of three, through all clients."""

from functools import partial
from typing import Any

import pytest

import dynacache
from dynacache.errors import WrongType
from tests.client.io.shells import SHELLS, run

pytestmark = pytest.mark.processes


async def use_every_type(client: Any, prefix: str) -> None:
    """What an application does with each type."""
    tags = client.set_of(f"{prefix}-tags")
    assert await tags.add("red", "green", 7, ttl=300) == 3
    assert await tags.members(level="quorum") == {"red", "green", 7}
    assert await client.set_of(f"{prefix}-more").add("blue") == 1
    assert await tags.union(f"{prefix}-more", level="quorum") == {"red", "green", 7, "blue"}
    assert 200 < await client.ttl(f"{prefix}-tags", level="quorum") <= 301
    fetched = await client.fetch(f"{prefix}-tags", level="quorum")
    assert (fetched.type, fetched.members, fetched.value) == ("set", 3, None)
    with pytest.raises(WrongType, match="holds a set"):
        await client.get(f"{prefix}-tags", level="quorum")

    cart = client.hash(f"{prefix}-cart")
    assert await cart.set_many({"tea": {"count": 2}, "note": b"\x00"}) == 2
    assert await cart.increment("sum", 1.5) == 1.5
    assert await cart.get_all(level="quorum") == {"tea": {"count": 2}, "note": b"\x00", "sum": 1.5}

    board = client.sorted_set(f"{prefix}-board")
    assert await board.add_many({"ada": 3, "bob": 1}) == 2
    assert await board.increment("bob", 5) == 6
    assert await board.range(0, 1, reverse=True, level="quorum") == [("bob", 6.0)]

    jobs = client.list(f"{prefix}-jobs")
    assert await jobs.push_right({"id": 1}, {"id": 2}) == 2
    assert await jobs.pop_left() == {"id": 1}

    seen = client.bitmap(f"{prefix}-seen")
    assert not await seen.set(2**40)
    assert await client.bitmap(f"{prefix}-all").merge(f"{prefix}-seen", level="quorum") == 1

    visitors = client.hyperloglog(f"{prefix}-visitors")
    assert await visitors.add(*range(1_000))
    assert abs(await visitors.count(level="quorum") - 1_000) < 50
    assert await client.counter(f"{prefix}-visits").increment(3) == 3

    async with client.pipeline(raise_on_error=False) as pipeline:
        assert pipeline.set_of(f"{prefix}-tags").remove("red") == 0
        pipeline.hash(f"{prefix}-cart").get("tea", level="quorum")
        pipeline.list(f"{prefix}-tags").size()
    assert pipeline.results[:2] == [1, {"count": 2}]
    assert isinstance(pipeline.results[2], WrongType)
    assert await client.delete(f"{prefix}-tags")
    assert await tags.size(level="quorum") == 0


def test_every_type_through_every_client(servers: list[str]) -> None:
    for shell in SHELLS:
        run(shell, servers, partial(use_every_type, prefix=shell))
    with dynacache.Client(servers) as cache:
        web = cache.namespace("collections")
        web.set_of("tags").add("x")
        assert cache.set_of("tags").size(level="quorum") == 0
        assert list(web.scan()) == [b"tags"]
