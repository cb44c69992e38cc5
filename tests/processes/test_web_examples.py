"""The FastAPI and Django examples of the manual, as real servers. A restart shows that their state is in the cache."""

import contextlib
import os
import socket
import subprocess
import sys

import pytest
import requests

from tests.processes.nodes import HOST, ROOT, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("patterns")]
EXAMPLES = ROOT / "docs/examples/web"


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


@contextlib.contextmanager
def serving(arguments, port, options):
    def listens():
        assert server.poll() is None, "the server has exited"
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    with subprocess.Popen([sys.executable, *arguments], **options) as server:
        try:
            until(listens, 120, "the server listens")
            yield f"http://{HOST}:{port}"
        finally:
            server.kill()


def stays_the_same(browser, url):
    """Return a page once two requests in a row get it. On a slow machine, a request may skip the cache."""
    return until(lambda: (page := browser.get(url).text) == browser.get(url).text and page, 60, "the page is cached")


def test_fastapi(options, browser):
    (port,) = free_ports(1)
    command = ["-m", "uvicorn", "fastapi_app:app", "--port", str(port)]
    with serving(command, port, options) as site:
        page = f"{site}/products/1"
        assert [browser.get(page).status_code, browser.put(page, json={"name": "x"}).status_code] == [404, 401]
        assert browser.post(f"{site}/login", json={"password": "wrong"}).status_code == 401
        assert browser.post(f"{site}/login", json={"password": "pw"}).ok
        assert browser.put(page, json={"name": "<Tea>"}).ok
        assert "&lt;Tea&gt;" in stays_the_same(browser, page)
    with serving(command, port, options):
        assert browser.put(page, json={"name": "Coffee"}).ok
        assert "Coffee" in browser.get(page).text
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
