"""The dashboard in headless Chromium, against real nodes."""

import re
import signal
import socket
import time
from collections.abc import Iterator
from itertools import dropwhile

import pytest
from selenium.webdriver import Keys

from dynacache import Client
from dynacache.cli import main
from dynacache.cli.bench.load.resp import encode_command
from dynacache.cli.bench.redis_servers import ask
from dynacache.cli.demo.cluster import DemoCluster, free_first_port
from dynacache.cli.demo.state import state_folder
from tests.acceptance.traffic import traffic
from tests.processes.nodes import HOST, founding, free_ports, until
from tests.server.gateway.browser import Browser, chromium
from tests.server.gateway.limits import SMALL_VALUES, meet_limits
from tests.server.gateway.resp.link import Link, port_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("dashboard")]

MARKUP = '<img src=x onerror="document.title=1"><b>&amp;</b>'


@pytest.fixture(scope="module")
def browser(chromium_paths) -> Iterator[Browser]:
    with chromium(*chromium_paths) as started:
        yield started


@pytest.fixture
def page(browser: Browser) -> Iterator[Browser]:
    """A blank tab. No test may cause a script error or a breach of the content security policy."""
    browser.driver.get("about:blank")
    browser.resize(1400, 1100)
    browser.console()
    browser.requests()
    yield browser
    browser.driver.get("about:blank")
    assert [line for line in browser.console() if line["source"] != "network"] == []


def test_a_killed_node_is_shown_down_with_its_alert_until_it_restarts(page, nodes):
    ports = free_ports(3)
    first, second, third = nodes.found(ports, "--http-port", "0")
    web, name = Web.of(first), third.report()["node"]
    page.driver.get(web.url)
    page.wait_for("#ring", "3/3")
    page.wait_for("#health", "Healthy")
    page.wait_for("#traffic", "Last backup", "never")

    third.kill()
    page.wait_for("#members tr", name, "Down")
    page.wait_for("#alerts .critical", "NodeDown", name)
    page.wait_for("#ring", "2/3")
    page["#key"].send_keys("user:7", Keys.ENTER)
    page.wait_for("#lookup-result tr", name, "dead, not contacted")

    nodes.agree([first, second, nodes.start(third.port, *founding(ports, third.port))])
    page.wait_for("#members tr", name, "Up")
    page.wait_for("#alerts", "No active alerts")
    page.wait_for("#health", "Healthy")
    assert page.console() == []
    requests = page.requests()
    assert f"{web.url}/api/v1/cluster" in requests
    assert [url for url in requests if not url.startswith(f"{web.url}/")] == []


def test_conflicts_are_counted_on_the_page_and_in_the_metrics(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0")
    web = Web.of(node)
    with Client(f"{HOST}:{node.port}") as cache:
        absent = cache.fetch("cart", siblings=True).version
        for count in range(4):
            cache.set("cart", count, context=absent)
        cache.get("cart")
        cache.update("cart", sum)
    page.driver.get(web.url)
    page.wait_for("#repair", "Reads that found siblings2", "Siblings created3", "Siblings resolved3")
    page.driver.get(f"{web.url}/metrics")
    page.wait_for("body", "conflict_reads_total 2", "siblings_created_total 3", "siblings_resolved_total 3")


def test_a_member_that_answers_is_not_shown_down_while_gossip_lags(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0")
    web = Web.of(node)
    page.driver.get(web.url)
    (answering,) = web("GET", "/api/v1/cluster").json["members"]
    members = [
        answering | {"state": state} | change
        for change in ({"ready": True}, {"ready": False}, {"ready": False, "metrics": None})
        for state in ("dead", "left")
    ]
    script = """
        const [members, done] = arguments;
        const main = document.querySelector("script[type=module]").src;
        import(new URL("nodes.js", main)).then(({ stateOf }) => done(members.map((each) => stateOf(each).label)));
    """
    labels = page.driver.execute_async_script(script, members)
    assert labels == ["Returning", "Returning", "Not ready", "Not ready", "Down", "Stopped"]


def test_a_node_that_redis_clients_saturate_is_shown_everywhere_until_they_stop(page, nodes, capsys):
    port, redis_port = free_ports(2)
    quick_alerts = ("--set", "alerts.window_s=2", "--set", "alerts.for_s=0")
    [node] = nodes.found([port], "--http-port", "0", "--resp-port", str(redis_port), *quick_alerts)
    web, name = Web.of(node), node.report()["node"]
    commands = [encode_command(b"SET", b"%d" % number, b"v") for number in range(5000)]
    expected = b"+OK\r\n" * len(commands)

    def write():
        with socket.create_connection((HOST, redis_port), 60) as connection, connection.makefile("rb") as replies:
            connection.sendall(b"".join(commands))
            assert replies.read(len(expected)) == expected

    def status():
        main(["cluster", "status", "--server", f"{HOST}:{port}"])
        return capsys.readouterr().out

    page.driver.get(web.url)
    with traffic([write] * 4, rounds=0, pause_s=0):
        page.wait_for("#alerts .warning", "NodeSaturated", name)
        page.wait_for("#members tr", name, "Saturated")
        until(lambda: "saturated" in status(), 60, "the status agrees")
        series = b'dynacache_node_condition{condition="saturated"} 1'
        until(lambda: series in web("GET", "/metrics").body, 60, "the metrics agree")
    page.wait_for("#health", "Healthy")
    assert "saturated" not in status()
    samples = dict(line.rsplit(" ", 1) for line in web("GET", "/metrics").body.decode().splitlines())
    assert float(samples["dynacache_requests_queued_total"]) > 0
    assert float(samples["dynacache_request_wait_seconds_total"]) > 0
    assert float(samples["dynacache_requests_refused_busy_total"]) == 0


def test_a_paused_node_is_shown_silent_until_it_resumes(page, nodes):
    first, _, third = nodes.found(free_ports(3), "--http-port", "0", "--set", "membership.suspicion_minimum_factor=100")
    web, name = Web.of(first), third.report()["node"]
    page.driver.get(web.url)
    page.wait_for("#ring", "3/3")
    third.popen.send_signal(signal.SIGSTOP)
    try:
        web("POST", "/api/v1/cache", {"key": "k", "value": 1})
        page.wait_for("#members tr", name, "Silent", "reported by")
        series = f'dynacache_member_condition{{condition="silent",member="{name}"}} 1'
        until(lambda: series in web("GET", "/metrics").body.decode(), 60, "the metrics agree", 0.2)
    finally:
        third.popen.send_signal(signal.SIGCONT)
    page.wait_for("#members tr", name, "Up")


@pytest.mark.parametrize(
    ("key", "shown"), [(MARKUP, MARKUP), (b"a/\xff\n \\x41&+%", r"a/\xff\x0a \x5cx41&+%")], ids=["markup", "binary"]
)
def test_a_hot_key_and_its_value_are_shown_as_text(page, nodes, key, shown):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--name", "<u>n1", "--zone", "<u>a")
    with Client(f"{HOST}:{node.port}") as client:
        cache = client.namespace("shop")
        cache.set(key, [MARKUP, 2**63 - 1])
        page.driver.get(Web.of(node).url)
        until(lambda: [cache.get(key) for _ in range(100)] and page.texts("#hot-keys code"), 60, "the key is hot")
    assert page.texts("#hot-keys code") == [f"shop{shown}"]
    page["#hot-keys button"].send_keys(Keys.ENTER)
    page.wait_for("#lookup-result .verdict", "stored, and identical")
    assert page.texts("#lookup-result h3 code") == [shown]
    page["#read"].click()
    page.wait_for("#lookup-result pre", MARKUP.replace('"', '\\"'), str(2**63 - 1))
    page.wait_for("#members th", "<u>n1", "<u>a")
    assert page.driver.execute_script("return document.querySelector('main img, u')") is None
    assert page.console() == []

    page.resize(360, 800)
    overflow = "const root = document.documentElement; return root.scrollWidth - root.clientWidth"
    assert page.driver.execute_script(overflow) == 0


def test_limits_are_shown_with_their_keys_as_text(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--resp-port", "0", *SMALL_VALUES)
    page.driver.get(Web.of(node).url)
    with Link(port_of(node)) as link:
        meet_limits(link, MARKUP)
        assert "CROSSSLOT" in str(link("EVAL", "return 1", 2, "a", "b"))
    page.wait_for("#alerts .warning", "4 limits were met", "Colocation needed")
    assert len(page.texts("#alerts .notice")) == 1
    page.press("#limits", Keys.ENTER)
    page.wait_for("#alerts .warning", "Collection nearly full", MARKUP, "namespace 7", "split it")
    page.wait_for("#alerts .warning", "Collection full", MARKUP, "1 so far")
    page.wait_for("#alerts .warning", "Script refused", "jobs", "prefetch")
    page.wait_for("#alerts .warning", "Colocation needed", "dynacache namespaces set 7 --colocated")
    page.wait_for("#alerts code", "dynacache namespaces set 7 --colocated")
    assert "`" not in page.texts("#alerts")[0]
    page.wait_for("#health", "1 alert")
    assert len(page.texts("#alerts .notice")) == 5
    assert page.driver.execute_script("return document.querySelector('main img')") is None


def test_absent_nodes_share_one_sentence(page, nodes):
    first, *lost = nodes.found(free_ports(3), "--http-port", "0")
    one, other = sorted(each.report()["node"] for each in lost)
    page.driver.get(Web.of(first).url)
    for each in lost:
        each.kill()
    page.wait_for("#alerts .critical", f"{one} and {other} do not answer")


def test_a_node_in_trouble_is_named_before_its_alert_and_above_notices_about_size(page, nodes):
    options = ("--http-port", "0", "--resp-port", "0", "--set", "alerts.for_s=3600", *SMALL_VALUES)
    first, second = nodes.found(free_ports(2), *options)
    page.driver.get(Web.of(first).url)
    page.wait_for("#alerts .good", "No active alerts")
    with Link(port_of(first)) as link:
        meet_limits(link)
    page.wait_for("#alerts .warning", "Collection full")
    second.terminate()
    page.wait_for("#alerts :first-child", "Trouble on 1 node", f"{second.port} (stopped)")
    page.wait_for("#health", "Degraded")
    page.wait_for("#memory .legend", "A node was away")
    history = "/api/v1/cluster/history"
    until(lambda: any(each["absent_nodes"] for each in Web.of(first)("GET", history).json["samples"]), 60, "it is kept")
    assert page.texts("#alerts .good") == []


def test_charts_follow_the_load_and_keep_earlier_values(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0")
    web = Web.of(node)
    page.driver.get(web.url)
    page.wait_for("#hit-ratio .idle", "No reads")
    web("POST", "/api/v1/cache", {"key": "k", "value": 1})

    def hits_are_shown() -> bool:
        web("GET", "/api/v1/cache/k")
        return page.texts("#hit-ratio .legend b") == ["100%"]

    until(hits_are_shown, 60, "the chart shows the hits")
    assert all(page.texts(f"#{card} .line") for card in ("throughput", "latency", "hit-ratio", "memory", "repair"))
    page["#hit-ratio .plot"].send_keys(Keys.HOME)
    assert page.texts("#hit-ratio .legend b") == ["–"]


def test_charts_open_with_what_happened_before(page, nodes):
    first, second = nodes.found(free_ports(2), "--http-port", "0")
    web = Web.of(first)

    def ratios() -> list[float | None]:
        return [each["totals"]["hit_ratio"] for each in web("GET", "/api/v1/cluster/history").json["samples"]]

    until(lambda: Web.of(second)("GET", "/cache/absent") and 0 in ratios(), 60, "the other node's misses are recorded")
    until(lambda: ratios()[-1] is None, 60, "they are over")
    page.driver.get(web.url)
    page.wait_for("#hit-ratio text", "ago")
    assert "15 min ago" not in page.texts("#hit-ratio text"), "the axis fits the short history"
    assert page.texts("#hit-ratio .line")
    assert page.texts("#hit-ratio .legend b") == ["–"]


def test_a_node_without_metrics_is_up_and_has_no_figures(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--set", "observability.metrics=false")
    page.driver.get(Web.of(node).url)
    page.wait_for("#alerts", "Metrics are off on 1 node")
    assert page.texts("#members .badge") == ["Up"]
    assert set(page.texts(".headline b")) == {"–"}


def test_the_lookup_reports_misses_and_bad_input(page, web):
    page.driver.get(web.url)
    page.wait_for("#ring", "3/3")
    page["body"].send_keys("/")
    page.driver.switch_to.active_element.send_keys("dashboard:absent")
    page["#read"].click()
    page.wait_for("#lookup-result .verdict", "No value: never")
    page["#namespace"].send_keys("<i>", Keys.ENTER)
    page.wait_for("#lookup-result .critical", "<i>")


def test_it_asks_for_the_secret_and_outlasts_a_restart_of_its_node(page, nodes, tmp_path):
    secret = "a long sécret with ✓ in it"
    (tmp_path / "secret").write_text(secret, encoding="utf-8")
    port, http_port = free_ports(2)
    options = ("--founders", "1", "--http-port", str(http_port), "--secret-file", str(tmp_path / "secret"))
    node = nodes.start(port, *options)
    page.driver.get(Web.of(node).url)
    page.wait_for("#sign-in", "needs a secret")
    assert page.texts("#board, #sign-in-error") == []
    page["#secret"].send_keys("wrong", Keys.ENTER)
    page.wait_for("#sign-in-error", "did not accept")
    for unsendable in ("x" * 70_000, "x" * 2_000_000, "a\0b", "a\1b"):
        page.driver.execute_script("secret.value = arguments[0]; document.forms[0].requestSubmit()", unsendable)
        page.wait_for("#sign-in-error", "did not accept")
    page["#secret"].send_keys(secret, Keys.ENTER)
    page.wait_for("#ring", "1/1")
    page.driver.refresh()
    page.wait_for("#ring", "1/1")

    node.kill()
    page.wait_for("#outage", f"Cannot reach {HOST}:{http_port}")
    page.wait_for("#health", "Disconnected")
    page.resize(1400, 500)
    top = "scrollTo(0, document.body.scrollHeight); return [scrollY > 200, outage.getBoundingClientRect().top]"
    assert page.driver.execute_script(top) == [True, 8]
    nodes.start(port, *options)
    page.wait_for("#health", "Healthy")
    assert page.texts("#outage") == []
    assert [url for url in page.requests() if "cret" in url] == []


def test_a_hidden_tab_does_not_poll(page, web):
    page.driver.get(web.url)
    page.wait_for("#ring", "3/3")
    page.driver.minimize_window()
    until(lambda: page.driver.execute_script("return document.hidden"), 60, "the tab is hidden")
    page.driver.execute_script(
        "const send = fetch; window.sent = 0; window.fetch = (...all) => (window.sent++, send(...all))"
    )
    time.sleep(3)  # three polling intervals
    assert page.driver.execute_script("return sent") == 0
    page.driver.execute_script(  # it runs after the page's own listener, and before any answer
        "document.addEventListener('visibilitychange', () => (window.shown = [health.textContent, board.className]))"
    )
    page.driver.maximize_window()
    until(lambda: page.driver.execute_script("return sent") >= 2, 60, "polling resumes")
    assert page.driver.execute_script("return shown") == ["Updating", "stale"]
    page.wait_for("#board:not(.stale) #ring", "3/3")


def test_a_machine_has_one_row_and_one_alert(page, nodes):
    ports = free_ports(4)
    common = ("--http-port", "0", "--set", "alerts.for_s=0")
    first, *workers, _ = [
        nodes.start(port, *founding(ports, port), *common, "--name", name, "--machine", f"<u>{name[0]}")
        for port, name in zip(ports, ("a0", "b0", "b1", "c0"), strict=True)
    ]
    page.driver.get(Web.of(first).url)
    page.wait_for("#ring", "3/3", "machines up")
    page.press("#members button", Keys.ENTER)
    page.wait_for("#members .worker", "b1")
    for worker in workers:
        worker.terminate()
    page.wait_for("#alerts .critical", "<u>b ", "2 of 2 workers")
    assert len(page.texts("#alerts .critical")) == 1
    assert page.texts("#members th bdi") == ["<u>b", "b0", "b1", "a0", "c0"]


def test_zones_and_local_reads(page, nodes):
    ports = free_ports(2)

    def start(index, *options):
        own = ("--http-port", "0", "--name", f"<u>{index}", "--zone", "ab"[index])
        return nodes.start(ports[index], *founding(ports, ports[index]), *own, *options)

    first, second = start(0, "--local-reads"), start(1)
    nodes.agree([first, second])
    web = Web.of(first)
    page.driver.get(web.url)
    page.wait_for("#local-reads", "off, because these members lack --local-reads: <u>1")
    page.wait_for("#members th", "zone b")
    assert page.texts("#zones li") == ["Zone a", "Zone b"]
    second.kill()
    nodes.agree([first, start(1, "--local-reads")])
    page.wait_for("#local-reads", "Local reads are on.")


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """The four nodes of the README."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    assert main(["demo", "up", "--nodes", "4", "--port", str(free_first_port(4))]) == 0
    yield DemoCluster.find(state_folder()).nodes
    assert main(["demo", "down"]) == 0


def look_up_key(page, typed, button):
    page["#key"].clear()
    page["#key"].send_keys(typed)
    page.driver.execute_script("arguments[0].click()", page[button])


def check_what_both_sides_wrote(page):
    page.resize(360, 640)

    def hash_is_merged():
        look_up_key(page, "cart", "#explain")
        return sum("hash of 5" in row for row in page.texts("#lookup-result tbody tr")) == 3

    until(hash_is_merged, 60, "each owner has the whole hash", 0.5)
    assert re.fullmatch(r"(n\d(#\d)?:\d ?)+", page.texts("#lookup-result [data-label='Version vector']")[0])
    assert 0 < page.driver.execute_script("return document.querySelector('.verdict').getBoundingClientRect().top") < 640

    def conflict_is_named():
        look_up_key(page, "color", "#explain")
        return any("a conflict of 2 siblings; a read returns the latest" in each for each in page.texts(".verdict"))

    until(conflict_is_named, 60, "the owners have both siblings", 0.5)
    look_up_key(page, "color", "#read")
    page.wait_for("#lookup-result", "blue", "the latest of 2 siblings")


@pytest.mark.timeout(400)
def test_charts_and_lookups_through_a_partition_its_healing_and_a_restart(page, demo):
    n1, _, n3, _ = demo
    web = Web(n1.http_port)
    with Client(n1.address) as cache:
        key = next(key for key in map(str, range(999)) if "n4" not in cache.owners(key)["owners"])

    def missing():
        return [each["missing_nodes"] for each in web("GET", "/api/v1/cluster/history").json["samples"]]

    page.driver.get(web.url)
    page.wait_for("#ring", "4/4")
    until(lambda: missing()[-1:] == [0], 60, "all nodes have a history", 0.5)
    earlier_gaps = int(any(missing()))  # the nodes did not start at once
    assert page.texts("#memory .plot .lacking") == [], "no node is away while the cluster is founded"
    assert ask(n1.redis_port, "SET", "color", "red") == "+OK"
    until(lambda: missing()[-3:] == [0] * 3, 60, "there is a past without a fault", 0.5)
    assert main(["demo", "partition", "n1,n2", "n3,n4"]) == 0
    page.wait_for("#members tr", "n3", "Down")
    page.wait_for("#members tr", "n4", "Down")
    assert ask(n3.redis_port, "SET", key, "only there") == "+OK"
    for node, fields in ((n1, "abc"), (n3, "de")):
        for field in fields:
            assert ask(node.redis_port, "HSET", "cart", field, "1") == ":1"
    until(lambda: missing()[-2:] == [2, 2], 60, "the other side is missing although it seems dead", 0.5)
    page.wait_for("#throughput .legend", "lacks a restarted or unreachable node")
    last_line = "return [...document.querySelectorAll('#memory .line')].at(-1).getAttribute('class')"
    assert page.driver.execute_script(last_line) == "line partial"
    look_up_key(page, key, "#read")
    page.wait_for("#lookup-result .warning", "the owner n3 did not answer")
    page.wait_for("#throughput .headline", "2 of 4 nodes")
    for node, color in ((n1, "green"), (n3, "blue")):
        assert ask(node.redis_port, "SET", "color", color) == "+OK"
    look_up_key(page, "color", "#read")
    page.wait_for("#lookup-result", "green", "did not answer, so this value may be outdated")
    page.driver.refresh()
    page.wait_for("#memory .legend", "A node was away")
    starts = "return [...document.querySelectorAll(arguments[0])].at(-1).getBBox().x"
    assert page.driver.execute_script(starts, "#memory .line") < page.driver.execute_script(
        starts, "#memory .plot .lacking"
    )

    assert main(["demo", "heal"]) == 0

    def has_answering_members_only():
        snapshot = web("GET", "/api/v1/cluster").json
        ready = {each["node"] for each in snapshot["members"] if each["ready"]}
        assert not [each for each in snapshot["alerts"] if each["name"] == "NodeDown" and each["node"] in ready]
        return len(ready) == 4

    until(has_answering_members_only, 60, "all nodes answer", 0.1)
    page.wait_for("#ring", "4/4")
    until(lambda: len(page.texts("#memory .plot .partial")) <= earlier_gaps, 60, "the other side's history fills in")
    assert page.texts("#memory .plot .lacking"), "the band stays"
    page.driver.refresh()
    page.wait_for("#memory .legend", "A node was away")
    check_what_both_sides_wrote(page)

    assert main(["demo", "kill", "n3", "n4"]) == main(["demo", "start", "n3", "n4"]) == 0
    until(lambda: missing()[-1] == 0, 60, "the restarted nodes have a history", 0.5)
    earlier = list(dropwhile(lambda count: count == 0, reversed(missing())))
    assert 0 not in earlier[:-1], "the period of the partition lacks them too"
    page.driver.refresh()
    page.wait_for("#memory .legend", "lacks a restarted")
    assert all(page.texts(f"#memory .plot {part}") for part in (".lacking", ".partial", ".area"))


def test_the_lookup_shows_bytes_as_text_and_the_first_members(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--resp-port", "0")
    with Link(port_of(node)) as link:
        link("SET", "text", "héllo <b>")
        link("SET", "binary", b"\xff")
        link("HSET", "hash", "$bytes", "aGk=", b"\xff", "__proto__")
        link("RPUSH", "list", *(f"job{number}" for number in range(500)))
        link("ZADD", "scores", 3, "ada")
        link("SADD", "set", MARKUP)
        link("PFADD", "visitors", "a", "b")
    page.driver.get(Web.of(node).url)
    page.wait_for("#ring", "1/1")
    for key, *expected in (
        ("text", '"héllo <b>"', "Bytes, shown as UTF-8"),
        ("binary", '"$bytes": "/w=="'),
        ("hash", "A hash of 2 fields", '"$bytes": "aGk="', '{"$bytes":"/w=="}: "__proto__"'),
        ("list", 'A list of 500 values. The first 20:"job0"\n"job1"'),
        ("scores", '"ada": 3'),
        ("set", "A set of 1 member", "<img src=x"),
        ("visitors", "A HyperLogLog of about 2 items"),
    ):
        page["#key"].clear()
        page["#key"].send_keys(key)
        page["#read"].click()
        page.wait_for("#lookup-result", *expected)
    assert page.driver.execute_script("return document.querySelector('main img')") is None


def test_a_miss_says_that_the_owners_are_unreachable(page, nodes):
    first, second = nodes.found(free_ports(2), "--http-port", "0", "--set", "cluster.replication_factor=1")
    with Client(f"{HOST}:{first.port}") as cache:
        name = second.report()["node"]
        key = next(key for key in map(str, range(99)) if cache.owners(key)["owners"] == [name])
        cache.set(key, "stored")
    page.driver.get(Web.of(first).url)
    second.kill()
    page.wait_for("#members tr", "Down")
    page["#key"].send_keys(key)
    page["#read"].click()
    page.wait_for("#lookup-result .warning", f"the owner {name} did not answer")
    page["#explain"].click()
    page.wait_for("#lookup-result .verdict", "unknown, because the owners are unreachable")


def test_refused_commands_and_a_colocated_database_are_shown(page, nodes, capsys):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--resp-port", "0")
    server = ("--server", f"{HOST}:{node.port}")
    assert main(["namespaces", "set", "0", "--colocated", *server]) == 0
    assert main(["explain", "job", *server]) == 0
    assert "its keys need --namespace 0" in capsys.readouterr().err
    page.driver.get(Web.of(node).url)
    page.wait_for("#ring", "1/1")
    page["#key"].send_keys("job")
    for button in ("#explain", "#read"):
        page[button].click()
        page.wait_for("#lookup-result", "its keys are in namespace 0", "partition" if button == "#explain" else "miss")
    with Link(port_of(node)) as link:

        def is_shown():
            link.pipeline(["XADD stream * a 1", "SET a b EX 0"] * 10)
            return page.texts("#health") == ["Most requests fail"]

        until(is_shown, 60, "the errors are shown", 0.2)
    page.wait_for("#alerts .warning", "errors_total")
    page.wait_for("#alerts .info", "2 Redis commands were refused", "XADD")
    with Link(port_of(node)) as link:
        link(b"<img/src/onerror=alert(1)>", "private")
    page.press("#refusals", Keys.ENTER)
    page.wait_for("#alerts .info", "XADD was refused: Streams are not supported", f"from {HOST}:")
    page.wait_for("#alerts .info", "Command refused", "<IMG/SRC/ONERROR")
    assert page.driver.execute_script("return document.querySelector('main img')") is None


def test_lookups_of_strong_misplaced_and_long_keys_raise_nothing(page, nodes):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--resp-port", "0")
    server = ("--server", f"{HOST}:{node.port}")
    assert main(["namespaces", "set", "orders", "--mode", "strong", *server]) == 0
    assert main(["set", "job", "agreed", "--namespace", "orders", *server]) == 0
    assert ask(port_of(node), "SET", "job", "plain") == "+OK"
    web = Web.of(node)
    page.driver.get(web.url)
    page.wait_for("#memory", "The limit is the room for entries")
    for namespace, button, expected in (
        ("orders", "#explain", "in a strong namespace"),
        ("orders", "#read", "agreed"),
        ("0", "#explain", "its keys are in the default namespace"),
        (".", "#read", "plain"),
        ("0", "#read", "its keys are in the default namespace"),
    ):
        page["#namespace"].clear()
        page["#namespace"].send_keys(namespace)
        look_up_key(page, "job", button)
        page.wait_for("#lookup-result", expected)
        assert "did not answer" not in page.texts("#lookup-result")[0]
    assert not re.search(r"^dynacache_errors_total\S* [1-9]", web("GET", "/metrics").body.decode(), re.MULTILINE)
    page.driver.execute_script("document.querySelector('#key').value = 'k'.repeat(1025)")
    page["#read"].click()
    page.wait_for("#lookup-result .critical", "1025")
    assert node.report("statistics")["request_size_refusals"] == 0


def test_a_node_that_is_starting_blames_no_peer(page, nodes):
    first, _ = nodes.found(free_ports(2), "--http-port", "0")
    web = Web.of(first)
    page.driver.get(web.url)
    page.wait_for("#health", "Healthy")
    snapshot = web("GET", "/api/v1/cluster").json
    own, peer = snapshot["members"]
    unreached = {"state": "suspect", "ready": False, "metrics": None, "awaited": True}
    starting = snapshot | {"starting": True, "members": [own | {"ready": False}, peer | unreached]}
    script = """
        const [snapshot, done] = arguments;
        import(new URL("alerts.js", document.querySelector("script[type=module]").src)).then((alerts) => {
            alerts.showAlerts(snapshot);
            done([alerts.healthOf(snapshot).label, document.querySelector("#alerts").textContent]);
        });
    """
    health, notices = page.driver.execute_async_script(script, starting)
    assert health == "Starting"
    assert notices.startswith("This node is starting")
    assert "Trouble" not in notices
