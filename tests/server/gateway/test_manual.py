"""The curl examples of the README and the manual run against a real cluster."""

import re
import shlex
import shutil
import subprocess

import pytest

import dynacache
from dynacache.server.gateway.http.api import collections
from dynacache.server.gateway.http.api.arguments import COMMON
from tests.processes.nodes import HOST, ROOT

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("gateway")]
EXAMPLE = re.compile(r"^\$ curl (.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)
PAGES = [page for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))] if EXAMPLE.search(page.read_text())]


def steady(output: str) -> str:
    """Mask what depends on the time."""
    return re.sub(r'\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ|(?<="ttl": )\d+|(?<="version": ")[0-9a-f.]+', "?", output.strip())


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_curl_examples(page, cluster, web, missing) -> None:
    """An example that shows no output must succeed."""
    curl = shutil.which("curl") or missing("curl", "curl is not installed (Debian: apt-get install curl)")
    with dynacache.Client(f"{HOST}:{cluster[0].port}") as client:
        client.delete_many(list(client.scan(level="all")), level="all")
    for arguments, expected in EXAMPLE.findall(page.read_text()):
        assert "localhost:8080" in arguments
        command = [curl, "--disable", "--silent", "--show-error", "--noproxy", "*", *([] if expected else ["--fail"])]
        command += shlex.split(arguments.replace("localhost:8080", f"{HOST}:{web.port}"))
        ran = subprocess.run(command, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, (arguments, ran.stderr)
        assert not expected or steady(ran.stdout) == steady(expected), arguments


def test_the_readme_has_examples() -> None:
    assert ROOT / "README.md" in PAGES


def test_every_collection_route_is_listed_with_its_arguments() -> None:
    section = (ROOT / "docs/guides/http.md").read_text().partition("## Collections")[2].partition("\n## ")[0]
    listed = {
        f"/api/v1/cache/{kind}/{operation}": set(re.findall(r"[*\w]+", arguments))
        for kind, cell in re.findall(r"^\| `(.+?)` \|(.*)", section, re.MULTILINE)
        for operation, arguments in re.findall(r"`(.+?)`(?: \((.+?)\))?", cell)
    }
    served = {}
    for endpoint in collections.ENDPOINTS:
        schema = endpoint.operation["requestBody"]["content"]["application/json"]["schema"]
        names = schema["properties"].keys() - {"key", "ttl", "tags", "encoding", *COMMON}
        served[endpoint.path] = {f"**{name}**" if name in schema["required"] else name for name in names}
    assert listed == served
