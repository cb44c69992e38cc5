"""The web examples of the manual, as real servers. Workers and restarts share their cached state."""

import collections
import contextlib
import os
import signal
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
import requests

from tests.processes.nodes import HOST, ROOT, free_ports, until
from tests.processes.web_servers import serving

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("patterns")]
EXAMPLES = ROOT / "docs/examples/web"
OBSERVED = """
import os
from fastapi_app import app

@app.middleware("http")
async def name_the_worker(request, call_next):
    response = await call_next(request)
    response.headers["worker"] = str(os.getpid())
    return response
"""
FAILING = """
import pathlib, time
import sqlalchemy
from flask_app import app, db

def note(event):
    with open("queries", "a") as log:
        print(event, time.monotonic(), file=log)

def before_query(*_):
    if pathlib.Path("down").exists():
        note("begins")
        time.sleep(0.5)
        note("fails")
        raise sqlalchemy.exc.TimeoutError

with app.app_context():
    sqlalchemy.event.listen(db.engine, "before_cursor_execute", before_query)
"""


@pytest.fixture
def options(servers, tmp_path):
    variables = {name: value for name, value in os.environ.items() if name != "DATABASE_URL"}
    variables |= {"DYNACACHE_SERVER": f"dynacache://{','.join(servers)}/web?timeout=60s", "SECRET_KEY": "test"}
    variables |= {"PYTHONPATH": f"{ROOT}:{EXAMPLES}", "SHOP_PASSWORD": "pw", "DJANGO_SUPERUSER_PASSWORD": "pw"}
    return {"env": variables, "cwd": tmp_path}


@pytest.fixture
def browser():
    with requests.Session() as session:
        session.trust_env = False
        yield session


def test_fastapi(options, browser, tmp_path):
    (port,) = free_ports(1)
    browser.headers["Connection"] = "close"  # so that either worker may take the next request
    (tmp_path / "observed.py").write_text(OBSERVED)
    command = ["-m", "uvicorn", "observed:app", "--port", str(port), "--workers", "2", "--no-access-log"]
    command += ["--timeout-worker-healthcheck", "120"]

    def from_both(url):
        """Return the body that both workers send, once they agree."""
        bodies = {}

        def agree():
            response = browser.get(url)
            bodies[response.headers["worker"]] = response.json()
            assert "Tea" not in response.text or not is_renamed
            return len(bodies) == 2 and all(body == response.json() for body in bodies.values()) and response.json()

        return until(agree, 100, "both workers send the same cached result")

    with serving(command, port, options) as site:
        page, is_renamed = f"{site}/products/1", False
        assert [browser.get(page).status_code, browser.put(page, json={"name": "x"}).status_code] == [404, 401]
        assert browser.post(f"{site}/login", json={"password": "wrong"}).status_code == 401
        assert browser.post(f"{site}/login", json={"password": "pw"}).ok
        assert browser.put(page, json={"name": "Tea"}).ok
        assert browser.get(f"{site}/products?word=None").json() == []
        assert from_both(page)["name"] == from_both(f"{site}/products")[0]["name"] == "Tea"
        assert (is_renamed := browser.put(page, json={"name": "Coffee"}).ok)
        assert from_both(page)["name"] == from_both(f"{site}/products")[0]["name"] == "Coffee"
        assert browser.post(f"{site}/logout").ok
        assert browser.put(page, json={"name": "x"}).status_code == 401


def test_django(options, browser):
    def post(path, **fields):
        return browser.post(site + path, fields | {"csrfmiddlewaretoken": browser.get(f"{site}/me").json()["csrf"]})

    (port,) = free_ports(1)
    script = EXAMPLES / "django_app.py"
    for arguments in (["migrate"], ["createsuperuser", "--noinput", "--username=ada", "--email=ada@example.com"]):
        subprocess.run([sys.executable, script, *arguments], check=True, **options)
    command = [script, "runserver", "--noreload", f"{HOST}:{port}"]
    with serving(command, port, options) as site:
        page = browser.get(site).text
        assert page.startswith("Rendered at")
        assert post("/login", username="ada", password="pw").ok
    with serving(command, port, options):
        assert browser.get(site).text == page
        cookie = browser.cookies["sessionid"]
        assert browser.get(f"{site}/me").json()["user"] == "ada"
        assert post("/logout").ok
        assert browser.get(f"{site}/me", cookies={"sessionid": cookie}).json()["user"] == ""


def test_flask_serves_every_read_through_an_outage(options, browser, nodes):
    port, node_port = free_ports(2)
    (node,) = nodes.found([node_port])
    options["env"] |= {"DYNACACHE_SERVER": f"{HOST}:{node_port}", "PRODUCT_TTL": "200ms"}
    subprocess.run([sys.executable, "-m", "flask", "--app", "flask_app", "init-db"], check=True, **options)
    command = ["-m", "gunicorn", "flask_app:app", "--bind", f"{HOST}:{port}", "--workers", "2", "--threads", "8"]
    command += ["--preload", "--no-control-socket"]
    browser.headers["Connection"] = "close"  # so that either worker may take the next request
    is_done = threading.Event()

    def read():
        with requests.Session() as session:
            session.trust_env = False
            session.headers["Connection"] = "close"
            while not is_done.wait(0.01):
                response = session.get(f"{site}/products/1", timeout=60)
                assert response.status_code == 200
                assert response.json() == {"id": 1, "name": "Tea"}

    def wait_for_more(counter):
        seen = collections.defaultdict(list)

        def has_grown():
            for reader in filter(Future.done, readers):
                reader.result()
            counts = browser.get(f"{site}/statistics").json()
            seen[counts["worker"]].append(counts[counter])
            return len(seen) == 2 and all(each[-1] >= each[0] + 20 for each in seen.values())

        until(has_grown, 100, f"both workers count more {counter}")

    def rename(name):
        assert browser.put(f"{site}/products/2", {"name": name}).ok
        assert browser.get(f"{site}/products/2").json()["name"] == name

    with serving(command, port, options) as site, ThreadPoolExecutor(8) as threads:
        assert browser.get(f"{site}/products/1").status_code == 404
        assert browser.put(f"{site}/products/1", {"name": "Tea"}).ok
        readers = [threads.submit(read) for _ in range(8)]
        try:
            wait_for_more("hits")
            rename("before")
            node.popen.send_signal(signal.SIGSTOP)
            wait_for_more("errors")
            node.kill()
            wait_for_more("errors")
            rename("during")
            nodes.found([node_port])
            wait_for_more("hits")
            rename("after")
        finally:
            is_done.set()
        for reader in readers:
            reader.result()


def test_flask_spares_a_failing_database(options, browser, tmp_path):
    (port,) = free_ports(1)
    options["env"] |= {"PRODUCT_TTL": "200ms"}
    (tmp_path / "failing.py").write_text(FAILING)
    log = tmp_path / "queries"
    log.touch()
    subprocess.run([sys.executable, "-m", "flask", "--app", "flask_app", "init-db"], check=True, **options)
    command = ["-m", "gunicorn", "failing:app", "--bind", f"{HOST}:{port}", "--workers", "2", "--threads", "8"]
    command += ["--preload", "--no-control-socket"]
    browser.headers["Connection"] = "close"
    is_done = threading.Event()
    queries = 5  # 3.5 s apart, so the last two come after stale_while_revalidate

    def read():
        with requests.Session() as session:
            session.trust_env = False
            session.headers["Connection"] = "close"
            while not is_done.wait(0.1):
                assert session.get(page, timeout=60).json()["name"] == "Tea"

    with serving(command, port, options) as site, ThreadPoolExecutor(8) as threads:
        page = f"{site}/products/3"
        assert browser.put(page, {"name": "Tea"}).ok
        assert browser.get(page).ok
        (tmp_path / "down").touch()
        readers = [threads.submit(read) for _ in range(8)]
        try:
            until(lambda: log.read_text().count("fails") >= queries, 100, "the query is retried")
        finally:
            is_done.set()
        for reader in readers:
            reader.result()
        with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as database, database:
            database.execute("UPDATE product_row SET name = 'Coffee'")
        (tmp_path / "down").unlink()
        until(lambda: browser.get(page).json()["name"] == "Coffee", 60, "the database is used again")
    events, times = zip(*map(str.split, log.read_text().splitlines()), strict=True)
    assert events == ("begins", "fails") * (len(events) // 2)
    assert events.count("begins") <= 1 + (float(times[-1]) - float(times[0])) / 3
