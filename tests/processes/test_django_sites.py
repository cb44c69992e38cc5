"""Cached functions in whole Django sites. Settings cannot be undone, so each site has a process of its own."""

import os
import subprocess
import sys
import uuid

import pytest
import requests

from tests.processes.nodes import HOST, ROOT, free_ports
from tests.processes.web_servers import serving

pytestmark = [pytest.mark.processes, pytest.mark.slow]
SERVERS = {
    "uvicorn": "-m uvicorn tests.processes.django_served_site:asgi --host {host} --port {port}",
    "gunicorn": "-m gunicorn tests.processes.django_served_site:wsgi --bind {host}:{port} --threads 2 --timeout 120",
}


def run_cases(site):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"tests/processes/{site}.py"]
    subprocess.run(command, cwd=ROOT, check=True)


@pytest.mark.usefixtures("postgres_programs")
def test_a_site_with_tenants():
    run_cases("django_tenant_site")


def test_a_site_without_the_app_for_transactions():
    run_cases("django_atomic_site")


def test_a_site_that_overrides_its_caches():
    run_cases("django_overridden_site")


@pytest.mark.parametrize("server", SERVERS)
def test_tenants_under_a_web_server(server, tmp_path):
    def visit(view, tenant, row=""):
        response = browser.get(f"{site}/{view}", params={"tenant": tenant, "row": row}, timeout=60)
        response.raise_for_status()
        return response.text

    def twice(view):
        return [visit(view, tenant, f"{tenant} {turn}") for turn in (1, 2) for tenant in ("north", "south")]

    (port,) = free_ports(1)
    variables = {
        "PYTHONPATH": str(ROOT),
        "HOME": str(tmp_path),
        "CACHE_URL": f"memory:///{uuid.uuid4().hex}?timeout=60s",
    }
    log = tmp_path / "log"
    with log.open("w") as errors, requests.Session() as browser:
        browser.trust_env = False
        options = {"env": os.environ | variables, "cwd": tmp_path, "stderr": errors}
        with serving(SERVERS[server].format(host=HOST, port=port).split(), port, options) as site:
            assert twice("in_thread") == ["north 1", "south 1"] * 2
            assert twice("in_loop") == twice("own_loop") == ["north 1", "south 1", "north 2", "south 2"]
            assert twice("pure") == ["north 1"] * 4
            assert twice("invalidate_in_loop") == ["refused"] * 4
            visit("invalidate_in_thread", "north")
            assert [visit("in_thread", tenant, "new") for tenant in ("north", "south")] == ["new", "south 1"]
    messages = [line.partition(":")[0] for line in log.read_text().splitlines() if "sync_to_async" in line]
    assert messages == ["echo is not cached", "echo_later is not cached"]
