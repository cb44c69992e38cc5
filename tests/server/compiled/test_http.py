"""HTTP gets and sets in the compiled loop, compared with the shortcuts and the general path."""

import json
import socket
from random import Random
from unittest.mock import patch
from urllib.parse import urlencode

import pytest

from dynacache.common.tls.identity import NodeTls
from dynacache.core.runtime.in_flight import Promotion
from tests.processes.nodes import until
from tests.server.compiled.gateways import Caller, gateways
from tests.server.compiled.http_cases import CLIENTS, draw_get, write_all
from tests.server.gateway.exchanges import BYTES, request, responses_in

pytestmark = pytest.mark.xdist_group("compiled http")


@pytest.fixture(scope="module", params=["secure", "open"])
def nodes(request, tmp_path_factory):
    with gateways(3, tmp_path_factory.mktemp("tls") if request.param == "secure" else None) as nodes:
        yield nodes


@pytest.fixture
def key(nodes):
    """A key for which the first node answers."""
    key = nodes.key_where(lambda route: route.leads)
    nodes.set(key, "value")
    return key


def test_responses_are_those_of_the_general_path(nodes):
    random, caller, answered = Random(1), Caller(nodes), 0
    for _ in range(5):
        write_all(random, nodes)
        for _ in range(60):
            sent = draw_get(random, caller.headers)
            expected = caller.ask_general_path(sent)
            assert expected.startswith(b"HTTP/1.1 ")
            assert caller.ask_python(sent) == expected, sent
            assert caller.ask(sent) == expected, sent
            answered += not caller.needed_turn
    assert answered > 15


@pytest.mark.parametrize("value", ["é\n", b"\xff", 7, {"user": {"roles": ["a", None], "score": 0.5, "new": True}}])
def test_the_hits_of_real_clients_need_no_turn(nodes, value):
    caller = Caller(nodes)
    key = nodes.key_where(lambda route: route.leads, "user:", "app")
    nodes.set(key, value, "app", ttl=60, tags=["users"])
    for headers in [*CLIENTS.values(), [BYTES] if type(value) is bytes else []]:
        sent = caller.get(key.replace(":", "%3A") + "?namespace=app", *headers)
        assert caller.ask_python(sent) == caller.ask(sent)
        assert not caller.needed_turn, headers


def test_a_hit_is_counted_as_python_counts_it(nodes, key):
    caller = Caller(nodes)
    assert nodes.counted(caller.ask_python, caller.get(key)) == nodes.counted(caller.ask, caller.get(key))


def test_hits_keep_a_connection_from_idling(nodes, key):
    caller = Caller(nodes)
    for step in range(3):
        caller.ask(caller.get(key))
        caller.connection.dialect.overdue(nodes.cluster.now.monotonic_s + 1000 * step)
    assert caller.connection.open


def test_input_may_be_cut_anywhere_even_before_a_body_that_looks_like_a_get(nodes, key):
    caller = Caller(nodes)
    get = caller.get(key)
    data = get + caller.set("k?ttl=bad", get) + get
    expected = caller.ask_general_path(data)
    assert expected.count(b"HTTP/1.1 ") == 3
    for cut in range(1, len(data)):
        assert caller.ask(data[:cut]) + caller.ask(data[cut:]) == expected


def test_the_rest_of_a_head_is_not_taken_for_a_request(nodes, key):
    caller = Caller(nodes)
    caller.ask_python(caller.get(key) + b"GET /nowhere HTTP/1.1\r\nx-note: ")
    assert b"UnknownRoute" in caller.ask(caller.get(key))


@pytest.mark.parametrize(
    "lines",
    [
        "connection: close",
        "connection: keep-alive, close",
        "proxy-connection: close",
        "content-length: 5",
        "content-length: 0\r\ncontent-length: 0",
        "content-length : 5",
        "transfer-encoding: chunked",
        "a: b\ncontent-length: 5",
        "a: b\r\n folded",
        "host: twice",
    ],
)
def test_other_framing_is_left_to_python(nodes, key, lines):
    caller = Caller(nodes)
    sent = caller.get(key, lines)
    assert Caller(nodes).ask_general_path(sent) == caller.ask(sent)
    assert caller.needed_turn


def test_a_get_does_not_overtake_a_set(nodes, key):
    caller = Caller(nodes)
    caller.ask(caller.set(key, b"old"))
    caller.send(caller.set(key, b"new"))
    nodes.poll_with_later_input(caller, caller.get(key))
    output = caller.receive()
    assert output.index(b'"success"') < output.index(b'"new"')


@pytest.mark.parametrize("is_first_owner", [True, False])
@pytest.mark.parametrize("options", [{}, {"ttl": 60, "tags": ["t"], "namespace": "app"}])
def test_a_plain_set_needs_no_turn_and_gets_the_general_response(nodes, is_first_owner, options):
    caller, namespace = Caller(nodes), options.get("namespace", "")
    key = nodes.key_where(lambda route: route.leads == is_first_owner, "set", namespace)
    old, new = (request("POST /cache", {"key": key, "value": [n], **options}, *caller.headers) for n in (1, 2))
    caller.ask_python(old)
    outputs = caller.ask_general_path(old) + caller.ask(new)
    assert not caller.needed_turn
    outputs += caller.ask(caller.get(f"{key}?level=all" + f"&namespace={namespace}" * bool(namespace)))
    general, direct, (_, headers, body) = responses_in(outputs, ["GET"] * 3)
    assert json.loads(body)["value"] == [2]
    assert general[1].pop("etag") != direct[1].pop("etag") == headers["etag"]
    assert general == direct
    expected = nodes.counted(caller.ask_python, new)
    assert expected[0, "direct_sets"] == 1
    assert nodes.counted(caller.ask, new) == expected


def test_a_set_needs_no_turn_if_its_body_follows_its_head(nodes, key):
    caller = Caller(nodes)
    for text in (b"first", caller.get(key)):  # the first one's shape is unknown, and the other looks like a hit
        sent = caller.set(f"{key}?level=quorum", text)
        assert caller.ask(sent.removesuffix(text)) == b""
        assert not caller.needed_turn
        assert b'"success"' in caller.ask(text)
        assert caller.needed_turn == (text == b"first")
        assert nodes.cache.get(key) == text.decode()


def test_an_awaited_body_is_not_taken_for_a_get_while_writes_need_a_turn(nodes, key):
    caller = Caller(nodes)
    text = caller.get(key)
    caller.ask(caller.set(key, text).removesuffix(text))
    caller.send(text)
    with patch.object(nodes.server.loop.admission, "direct_credit", 0):
        assert b'"success"' in caller.receive()


@pytest.mark.parametrize("query", ["", "?ttl=bad"])
def test_a_body_that_never_arrives_gets_the_general_response(nodes, key, query):
    caller, general = Caller(nodes), Caller(nodes)
    head = caller.set(key + query, b"body").removesuffix(b"body")
    assert caller.ask(head) == general.ask_general_path(head) == b""
    for waited_s in (0, 2, nodes.server.config.http.client_timeout_s + 1):
        for each in (caller, general):
            each.connection.dialect.overdue(nodes.cluster.now.monotonic_s + waited_s)
    assert caller.receive() == general.receive() != b""


@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_the_sets_of_one_shape_have_their_own_ttls_and_tags(nodes, key, method):
    caller = Caller(nodes)

    def write(ttl, *tags):
        if method == "POST":
            document = {"key": key, "value": 1, "ttl": ttl, "tags": tags}
            return request("POST /cache", document, *caller.headers)
        return caller.set(f"{key}?{urlencode({'ttl': ttl, 'tags': tags}, doseq=True)}", b"1")

    caller.ask(write(10, "first"))
    for ttl, tags, seconds in [(20, ["a"], 20), ("1m", ["é", "b"], 60), ("never", ["c"], None)]:
        caller.ask(write(ttl, *tags))
        assert not caller.needed_turn
        entry = json.loads(caller.ask(caller.get(key)).partition(b"\r\n\r\n")[2])
        assert (entry["ttl"], entry["tags"]) == (seconds, sorted(tags))
    for bad in (
        write(-1, "a"),
        write(True, "a"),
        write("soon", "a"),
        write(5, "a" * 200),
        write(5, *map(str, range(65))),
    ):
        assert caller.ask(bad) == caller.ask_general_path(bad)
        assert caller.ask(bad).startswith(b"HTTP/1.1 400")


def test_a_set_whose_flight_is_promoted_reports_its_version(nodes, key):
    caller = Caller(nodes)
    caller.ask(caller.set(key, b"old"))
    caller.send(caller.set(key, b"new"))
    nodes.step(nodes.server)
    (request_id,) = nodes.server.node.direct_writes.flights.by_id
    nodes.server.node.in_flight.pending[request_id].promoted(Promotion.REVIEW)
    (_, written, _), (_, read, _) = responses_in(caller.receive() + caller.ask(caller.get(key)), ["GET"] * 2)
    assert written["etag"] == read["etag"]


@pytest.mark.parametrize(("query", "size", "direct"), [("?level=all", 9, 0), ("", 20_000, 1), ("", 40_000, 0)])
def test_a_set_that_needs_a_turn_is_written_once(nodes, key, query, size, direct):
    caller = Caller(nodes)
    for letter in (b"x", b"y"):
        counts = nodes.counted(caller.ask, caller.set(key + query, letter * size))
        assert [counts[0, name] for name in (200, "set", "writes", "direct_sets")] == [1, 1, 1, direct]
        assert letter * size in caller.ask(caller.get(key))


def test_sets_may_be_cut_anywhere(nodes, key):
    caller = Caller(nodes)
    for cut in range(1, 2 * len(caller.set(key, b"000")), 3):
        data = caller.set(key, b"old") + caller.set(key, b"%03d" % cut) + caller.get(key)
        *sets, (_, _, body) = responses_in(caller.ask(data[:cut]) + caller.ask(data[cut:]), ["GET"] * 3)
        assert [status for status, _, _ in sets] == [200, 200]
        assert int(json.loads(body)["value"]) == cut


def test_a_retiring_connection_announces_its_end(nodes, key):
    caller = Caller(nodes)
    caller.connection.dialect.retire()
    assert b"connection: close" in caller.ask(caller.get(key))


def test_output_that_the_socket_does_not_take_is_charged_and_sent_in_order(nodes, key):
    caller = Caller(nodes)
    nodes.set(key, "x" * 10_000)
    hit = caller.ask(caller.get(key))
    caller.connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)
    count = 0
    while not caller.connection.output_bytes:
        caller.send(caller.get(key))
        nodes.settle()
        count += 1
    assert caller.connection.number in nodes.server.loop.admission.flows
    output = bytearray(caller.ask(caller.get(key)))
    until(lambda: output.extend(caller.receive()) or len(output) > len(hit) * count, 30, "all responses arrive")
    assert output == hit * (count + 1)
    assert caller.connection.number not in nodes.server.loop.admission.flows


@pytest.mark.parametrize("nodes", ["secure"], indirect=True)
def test_a_token_reads_only_what_it_covers_and_only_while_it_is_valid(nodes, key):
    other = nodes.key_where(lambda route: route.leads, "other")
    nodes.set(other, "value")
    caller = Caller(nodes, credential=nodes.grant(b"k"))
    assert caller.ask(caller.get(key)).startswith(b"HTTP/1.1 200")
    assert not caller.needed_turn
    assert caller.ask(caller.get(other)).startswith(b"HTTP/1.1 403")
    assert caller.ask(caller.get(key).replace(b"authorization", b"x")).startswith(b"HTTP/1.1 401")
    for _ in range(2):
        assert caller.ask(caller.set(key, b"new")).startswith(b"HTTP/1.1 403")
    nodes.grant(b"other")
    assert caller.ask(caller.get(key)).startswith(b"HTTP/1.1 401")


@pytest.mark.parametrize("nodes", ["secure"], indirect=True)
def test_a_certificate_that_is_no_longer_trusted_reads_nothing(nodes, key):
    caller = Caller(nodes)
    with patch.object(NodeTls, "still_trusts", lambda *_: False):
        assert caller.ask(caller.get(key)).startswith(b"HTTP/1.1 401")
