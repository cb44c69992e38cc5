"""The HTML report: its data, its limits, and the page in a real browser."""

import re

import pytest
from selenium.webdriver import ActionChains, Keys

from dynacache.common.wire.messages import DONE
from dynacache.common.wire.requests import as_fill, set_request
from sim.cluster import SimulatedCluster
from sim.play.page import page_of
from sim.play.results import Result, Series
from sim.play.timeline import timeline
from sim.report import page
from sim.report.causes import UNKNOWN
from sim.report.labels import name_value
from sim.report.requests import outcome_of
from sim.world.network import Network
from tests.server.gateway.browser import chromium
from tests.sim.play.scenarios import CALM, CARTS, SPLIT, played
from tests.sim.report.runs import AWKWARD, MARKUP, awkward_failure, data_of, html, recorded

IS_SELECTION_IN_VIEW = """
    const parts = ["#diagram .head", "#diagram [aria-selected]", "#diagram"];
    const [head, row, box] = parts.map((each) => document.querySelector(each).getBoundingClientRect());
    return head.bottom <= row.top && row.bottom <= Math.min(box.bottom, innerHeight);
"""


@pytest.fixture(scope="module")
def split():
    return played(SPLIT + "[expect]\nstale_reads = 0\nlost_writes = 0", records=True)


@pytest.fixture(scope="module")
def awkward():
    return awkward_failure()


def html_of(run, key=None):
    return page.html_of(page_of(run, Series(run.scenario, [Result.of(run)]), key))


def test_a_cluster_runs_the_same_with_and_without_recording():
    def trace(cluster):
        cache = cluster.client(timeout=20)
        cluster.fault("corrupt", rate=0.02, duration_s=1)
        cluster.partition(["n1"], ["n2", "n3"], duration_s=0.5)
        for number in range(20):
            cache.set("k", number)
        return cluster.world.recorder.digest(), list(cluster.story)

    plain = SimulatedCluster.start(1)
    with recorded() as cluster:
        assert trace(cluster) == trace(plain)
    assert type(plain.world.network) is Network
    plain.close()


def test_the_page_and_the_text_have_the_same_events(split):
    data = data_of(html_of(split, "k2"))
    key = data["keys"][0]
    texts = [data["strings"][number] for row in key["rows"] for number in row[6:8] if number]
    assert key["name"] == "k2"
    assert texts == [entry.what for entry in timeline(split, "k2")]


def test_verdicts_link_to_their_calls_and_each_stale_read_is_explained(split):
    data = data_of(html_of(split))
    verdicts = {each["title"]: each for each in data["verdicts"]}
    unmet = verdicts["Expected stale_reads + misses at most 0"]
    (link,) = unmet["links"]
    reasons = [data["strings"][data["calls"][number][-1]] for number in link["calls"]]
    assert (data["passed"], unmet["status"]) == (False, "not met")
    assert len(reasons) == len(split.reads.stale | split.reads.misses) > 0
    assert [each for each in reasons if not each or UNKNOWN in each] == []
    assert verdicts["Expected lost_writes at most 0"]["links"]
    assert re.match(r"\d+ stale read", data["keys"][0]["lesson"])


def test_a_large_run_keeps_a_sample_and_says_so(split, monkeypatch):
    monkeypatch.setattr(page, "CALLS_LIMIT", 20)
    monkeypatch.setattr(page, "ROWS_LIMIT", 30)
    monkeypatch.setattr(page, "DATA_LIMIT_BYTES", 0)
    data = data_of(html_of(split))
    first, *others = data["keys"]
    assert data["notes"] == [f"The charts and lists have {len(data['calls'])} of the 70 calls."]
    assert len(data["calls"]) <= 20
    assert len(first["rows"]) == 30 < first["events"]
    assert others
    assert [key for key in others if "rows" in key] == []


def test_a_long_diagram_drops_ordinary_rows_before_findings(split, monkeypatch):
    def reasons(key):
        data = data_of(html_of(split, key))
        return [data["strings"][row[7]] for row in data["keys"][0]["rows"] if row[7]]

    key = min(call.key for call in split.hidden)
    everything = reasons(key)
    monkeypatch.setattr(page, "ROWS_LIMIT", len(everything) + 10)
    assert reasons(key) == everything


def test_keys_and_values_stay_text(awkward):
    text = html(awkward)
    assert "<img" not in text
    assert {key["name"] for key in data_of(text)["keys"]} == set(AWKWARD.values())
    assert [line for line in awkward.lines() if not line.isprintable()] == []


@pytest.mark.slow
def test_the_page_in_a_browser(split, awkward, chromium_paths, tmp_path):
    (tmp_path / "split.html").write_text(html_of(split), encoding="utf-8")
    (tmp_path / "awkward.html").write_text(html(awkward), encoding="utf-8")
    with chromium(*chromium_paths) as browser:
        browser.resize(360, 800)
        browser.requests()
        for name, check in (("split.html", check_keyboard), ("split.html", check_marks), ("awkward.html", check_text)):
            url = (tmp_path / name).as_uri()
            browser.driver.get(url)
            check(browser)
            assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= 360
            assert {each.partition("#")[0] for each in browser.requests()} == {url}
            assert browser.console() == []


@pytest.mark.slow
def test_the_page_shows_the_articles_of_a_conflict_and_of_its_merge(chromium_paths, tmp_path):
    (path := tmp_path / "carts.html").write_text(html_of(played(CARTS, records=True)), encoding="utf-8")
    with chromium(*chromium_paths) as browser:
        browser.resize(1400, 1000)
        browser.driver.get(path.as_uri())
        assert any(re.search(r"the carts hold (\d+) of \1 additions", each) for each in browser.texts("#verdicts li"))
        for mark, shown in ((".mark.conflict", ", sibling "), (".mark.merge", "(articles 1-")):
            browser[mark].send_keys(Keys.ENTER)
            assert shown in browser.texts("#diagram [aria-selected]")[0]
        assert browser.console() == []


def check_keyboard(browser):
    def press(*keys):
        ActionChains(browser.driver).send_keys(*keys).perform()
        return browser.driver.switch_to.active_element

    def selected():
        (text,) = browser.texts("#diagram [aria-selected]")
        return text

    assert "stale" in press(Keys.TAB).get_attribute("class")
    second = press(Keys.ARROW_RIGHT).get_attribute("title")
    assert press(Keys.ENTER).get_attribute("id") == "diagram"
    assert second.partition(": ")[2] in selected()
    assert "Why: " in selected()

    assert browser.driver.execute_script(IS_SELECTION_IN_VIEW)

    before = selected()
    press(Keys.ARROW_UP)
    assert selected() != before
    press(Keys.ARROW_RIGHT)
    assert selected() == before
    browser.driver.refresh()  # the address leads to the same event
    assert selected() == before

    browser["#verdicts .link"].send_keys(Keys.ENTER)
    assert browser.texts("#calls-heading")[0].startswith("No acknowledged write is lost")
    press(Keys.TAB, Keys.ARROW_DOWN, Keys.ENTER)
    assert "coordinated by" in selected()


def check_marks(browser):
    driver = browser.driver
    marks = driver.find_elements("css selector", ".mark.stale, .mark.conflict")
    assert len(marks) > 5
    for mark in marks:
        driver.execute_script("arguments[0].scrollIntoView({block: 'center'})", mark)
        ActionChains(driver, duration=0).move_to_element(mark).click().perform()
        (selected,) = browser.texts("#diagram [aria-selected]")
        is_conflict = "conflict" in mark.get_attribute("class")
        assert (", sibling " if is_conflict else mark.get_attribute("title").partition(": ")[2]) in selected
        assert "Why: " in selected
        driver.back()
        assert driver.switch_to.active_element == mark


def check_text(browser):
    assert browser.texts("#title") == [MARKUP]
    assert browser.driver.title.startswith(MARKUP)
    assert set(browser.texts("#calls code")) == set(AWKWARD.values())
    for number in range(1, len(browser.texts("#calls button")) + 1):
        browser[f"#calls li:nth-child({number}) button"].click()
        assert "did not have the delete" in browser.texts("#diagram [aria-selected]")[0]
        assert browser.texts("img") == []


def test_the_page_has_the_writes_that_were_checked_and_the_latencies():
    run = played(CALM, records=True)
    series = Series(run.scenario, [Result.of(run)])
    data = data_of(page.html_of(page_of(run, series, None, series)))
    durability = data["verdicts"][0]
    (link,) = durability["links"]
    assert durability["detail"].startswith(f"checked {link['count']} writes and ")
    (gets,) = [each for each in data["counts"] if each["title"] == "Median latency of gets"]
    assert gets["status"].endswith(" ms")
    assert "without local reads" in gets["detail"]


def test_the_keys_and_the_counts_agree_on_the_conflicts_of_cached_results():
    load = "load = { keys = 3, rate = 10, ttl = 3, mix = { cached = 1 } }"
    run = played(SPLIT.replace("load = { keys = 3, rate = 5 }", load), records=True)
    lessons = " ".join(key["lesson"] for key in data_of(html_of(run))["keys"])
    conflicts = sum(map(int, re.findall(r"(\d+) conflict", lessons)))
    assert 0 < conflicts < Result.of(run).totals.concurrent_versions <= 2 * conflicts


def test_a_refused_fill_has_its_reason():
    fill = as_fill(set_request(b"key", 0, b"", 0, 0, None), None, b"token", None)
    label, details = outcome_of(fill, (DONE, 1, False), name_value)
    assert label == "no effect"
    assert "invalidated since its miss" in details
