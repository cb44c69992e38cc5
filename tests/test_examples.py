"""The manual's examples run against a real cluster, and its example programs survive a simulated partition."""

import re
import runpy
import shlex
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import dynacache
from docs.examples import leaderboard, rate_limiter, shopping_cart, work_queue
from dynacache import testing
from dynacache.cli.app import run
from sim.cluster import SimulatedCluster
from tests.acceptance.cluster import running_cluster

ROOT = Path(__file__).resolve().parent.parent
PROGRAMS = sorted((ROOT / "docs/examples").glob("*.py"))
BLOCK = re.compile(r"^```(python|console)\n(.*?)^```", re.DOTALL | re.MULTILINE)
PAGES = [
    page
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    if BLOCK.search(page.read_text(encoding="utf-8"))
]
LEFT = ["n1", "n2"]


@pytest.fixture(scope="module")
def addresses(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    with running_cluster(tmp_path_factory.mktemp("manual")) as cluster:
        yield cluster.addresses


@pytest.fixture
def cache(addresses: list[str]) -> Iterator[dynacache.Client]:
    """A client of the shared cluster, whose default namespace is empty."""
    with dynacache.Client(addresses) as client:
        client.delete_many(list(client.scan(level="all")), level="all")
        yield client


def run_python(code: str, variables: dict[str, Any], name: str) -> None:
    """Run a block, checking each line of the form ``expression  # => result``."""
    check = r"\1result = \2; assert result == \3, result"
    exec(compile(re.sub(r"^( *)(.+?)  # => (.+)$", check, code, flags=re.MULTILINE), name, "exec"), variables)


def run_console(transcript: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Run each command, and compare its output if the transcript shows any."""
    for step in transcript.split("$ dynacache ")[1:]:
        command, _, expected = step.partition("\n")
        capsys.readouterr()
        assert run(shlex.split(command)) == 0, command
        assert not expected or capsys.readouterr().out == expected, command


@pytest.mark.processes
@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_page(page, addresses, cache, monkeypatch, capsys) -> None:
    monkeypatch.setenv("DYNACACHE_SERVER", addresses[0])
    text = re.sub(r"127\.0\.0\.1:740([012])", lambda port: addresses[int(port[1])], page.read_text(encoding="utf-8"))
    testing.reset()  # several pages use memory://
    variables: dict[str, Any] = {}
    # The examples above that heading are pytest files, which tests/sim/test_fixture.py runs.
    start = text.index("## Tracing") if page == ROOT / "docs/guides/testing.md" else 0
    for block in BLOCK.finditer(text, start):
        if block[1] == "python":
            variables["cache"] = cache
            padding = "\n" * text.count("\n", 0, block.start(2))  # so that tracebacks show the page's lines
            run_python(padding + block[2], variables, str(page))
        else:
            run_console(block[2], capsys)


def test_a_wrong_result_fails() -> None:
    with pytest.raises(AssertionError):
        run_python("if True:\n    1 + 1  # => 3\n", {}, "example")


@pytest.mark.processes
@pytest.mark.usefixtures("cache")
@pytest.mark.parametrize("path", PROGRAMS, ids=lambda path: path.stem)
def test_program(path, addresses, monkeypatch, capsys) -> None:
    monkeypatch.setattr(sys, "argv", [str(path), *addresses])
    runpy.run_path(str(path), run_name="__main__")
    assert capsys.readouterr().out


@pytest.fixture(params=[1, 2, 3])
def cluster(request: pytest.FixtureRequest) -> SimulatedCluster:
    return SimulatedCluster.start(request.param, nodes=5)


def clients(cluster: SimulatedCluster, count: int) -> list[Any]:
    return [cluster.client(timeout=20) for _ in range(count)]


def cut(cluster: SimulatedCluster, *both: Any) -> None:
    """Partition the cluster with one client on each side, and wait until the idle links have timed out."""
    assert [client.name for client in both] == ["client0", "client1"]
    cluster.fault("split", side=[*LEFT, "client0"])
    cluster.fault("cut", sources=["client1"], targets=LEFT)
    cluster.advance(40)
    for client in both:
        assert client.get("any") is None


@pytest.mark.slow
def test_no_point_is_lost(cluster: SimulatedCluster) -> None:
    left, right, before = clients(cluster, 3)
    leaderboard.won(before, "ada", 10)
    cut(cluster, left, right)
    for _ in range(5):
        leaderboard.won(left, "ada", 1)
        leaderboard.won(right, "ada", 2)
        leaderboard.won(right, "bob", 7)
    cluster.settle()
    cluster.advance(30)
    assert leaderboard.best(left) == leaderboard.best(right) == [("bob", 35.0), ("ada", 25.0)]
    assert (leaderboard.place(left, "ada"), leaderboard.place(left, "cleo")) == (2, None)


@pytest.mark.slow
def test_a_cart_takes_everything(cluster: SimulatedCluster) -> None:
    left, right, before = clients(cluster, 3)
    shopping_cart.put(before, "ada", "tea")
    shopping_cart.put(before, "ada", "milk")
    cut(cluster, left, right)
    for customer in ("ada", "bob", "cleo"):
        shopping_cart.put(left, customer, "tea", 2)
        shopping_cart.put(right, customer, "bread")
    shopping_cart.take_out(right, "ada", "milk")
    assert "bread" not in shopping_cart.content(left, "ada")
    cluster.settle()
    cluster.advance(30)
    for client in (left, right):
        assert shopping_cart.content(client, "ada") == {"tea": 3, "bread": 1}
        assert shopping_cart.content(client, "bob") == shopping_cart.content(client, "cleo") == {"tea": 2, "bread": 1}


@pytest.mark.slow
def test_each_side_has_the_limit_and_then_both_together(cluster: SimulatedCluster) -> None:
    left, right = clients(cluster, 2)
    cut(cluster, left, right)
    answers = [[rate_limiter.allows(client, "ada", 0) for _ in range(7)] for client in (left, right)]
    assert answers == [[True] * 5 + [False] * 2] * 2
    cluster.settle()
    cluster.advance(10)
    assert left.counter("requests:ada:0").get(level="all") == 14
    assert not rate_limiter.allows(right, "ada", rate_limiter.WINDOW_S - 1)
    assert rate_limiter.allows(right, "ada", rate_limiter.WINDOW_S)


@pytest.mark.slow
def test_every_job_is_done(cluster: SimulatedCluster) -> None:
    left, right, before = clients(cluster, 3)
    done: Counter[str] = Counter()

    def work(client: Any, count: int) -> None:
        for _ in range(count):
            job = work_queue.take(client)
            if job is None:
                return
            done[job[1]] += 1
            work_queue.finish(client, job[0])

    for number in range(6):
        work_queue.add(before, f"before {number}", cluster.now_s)
    work(before, 2)
    assert work_queue.take(before) is not None, "a worker that dies with its job"
    cut(cluster, left, right)
    for number in range(3):
        work_queue.add(left, f"left {number}", cluster.now_s)
        work_queue.add(right, f"right {number}", cluster.now_s)
    refusals = []
    for client in (left, right):
        try:
            work(client, 2)
        except dynacache.NotEnoughReplicas as refusal:
            refusals.append(refusal)
    assert (len(refusals), len(done)) == (1, 4), "only the side with most owners of the queue takes jobs"
    cluster.settle()
    cluster.advance(30)
    work(left, 20)
    assert len(done) == 11
    cluster.advance(work_queue.LEASE_S)
    work_queue.queue_again(right, cluster.now_s)
    work(right, 20)
    assert list(done.values()) == [1] * 12
    assert right.hash(work_queue.JOBS).size(level="all") == 0
