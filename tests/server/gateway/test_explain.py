"""The route that explains a key."""

import pytest

from dynacache import Client
from tests.processes.nodes import HOST

pytestmark = pytest.mark.processes


def test_it_lists_what_each_owner_stores(cluster, web):
    with Client(f"{HOST}:{cluster[0].port}") as client:
        cache = client.namespace("explained")
        cache.set(b"a/\xff", b"12345", level="all")
        owners = cache.owners(b"a/\xff")["owners"]
    answer = web("GET", "/api/v1/explain?key=a/%FF&namespace=explained").json
    assert answer["owners"] == owners
    assert [(row["node"], row["stored"]) for row in answer["replicas"]] == [(n, "value, 5 bytes") for n in owners]
    assert answer["verdict"] == "now: stored, and identical on all replicas that responded"
    assert {row["stored"] for row in web("GET", "/api/v1/explain?key=a/%FF").json["replicas"]} == {"none"}


@pytest.mark.parametrize(
    ("query", "cause"),
    [("", "key"), ("key=", "key"), (f"key={'k' * 1025}", "key"), ("key=a&namespace=A", "namespace")],
    ids=["no key", "empty key", "long key", "bad namespace"],
)
def test_bad_arguments_are_named(web, query, cause):
    reply = web("GET", f"/api/v1/explain?{query}")
    assert reply.status == 400
    assert cause in reply.json["detail"]


def test_another_origin_is_refused(web):
    assert web("GET", "/api/v1/explain?key=a", headers={"sec-fetch-site": "cross-site"}).status == 403
