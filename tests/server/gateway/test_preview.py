"""The route that shows the first members of a collection."""

import pytest

from dynacache import Client
from tests.processes.nodes import HOST

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("value", ["v", "v" * 20_000], ids=["small", "large"])
def test_only_the_first_members_are_sent(cluster, web, value):
    values = [f"{number}{value}" for number in range(150)]
    with Client(f"{HOST}:{cluster[0].port}") as client:
        cache = client.namespace(f"previewed{len(value)}")
        cache.hash("hash").set_many(dict(zip(map(str, range(150)), values, strict=True)), level="all")
        cache.list("list").push_right(*values, level="all")
        cache.set_of("set").add(*range(150), level="all")
        for number in range(150):
            cache.sorted_set("sorted_set").add(f"m{number}", number, level="all")
            cache.bitmap("bitmap").set(number, level="all")
    for name in ("hash", "list", "set", "sorted_set", "bitmap"):
        answer = web("GET", f"/api/v1/preview?key={name}&type={name}&namespace=previewed{len(value)}").json
        assert answer["size"] == 150
        assert 0 < len(answer["members"]) <= 20


def test_an_unknown_type_is_refused(web):
    reply = web("GET", "/api/v1/preview?key=k&type=tree")
    assert (reply.status, "sorted_set" in reply.json["detail"]) == (400, True)
