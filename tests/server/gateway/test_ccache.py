"""The manual's recipe for ccache, with a real ccache and compiler."""

import os
import re
import shutil
import subprocess

import pytest

from tests.processes.nodes import ROOT, free_ports, until
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes]

BODY_LIMIT_BYTES = 100_000


@pytest.fixture
def ccache_path(missing):
    reason = "ccache and a C compiler are not installed (Debian: apt-get install ccache gcc)"
    return (shutil.which("cc") and shutil.which("ccache")) or missing("ccache", reason)


def test_a_second_machine_hits_and_an_oversized_object_is_reported(ccache_path, nodes, tmp_path):
    limit = f"http.body_limit_bytes={BODY_LIMIT_BYTES}"
    node = nodes.start(*free_ports(1), "--founders", "1", "--http-port", "0", "--set", limit)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    (recipe,) = re.findall(r"CCACHE_REMOTE_STORAGE='(.*)'", (ROOT / "docs/guides/http.md").read_text())
    storage = recipe.replace("http://localhost:8080", Web.of(node).url) + "|connect-timeout=30000"

    def build(machine, source):
        """Compile with an empty local cache. Return the object file and the remote hits."""
        environment = {"PATH": os.environ["PATH"], "CCACHE_DIR": str(tmp_path / machine)}
        environment["CCACHE_REMOTE_STORAGE"] = storage
        (tmp_path / "unit.c").write_text(source)
        subprocess.run(
            [ccache_path, "cc", "-c", "unit.c", "-o", f"{machine}.o"], cwd=tmp_path, env=environment, check=True
        )
        printed = subprocess.check_output([ccache_path, "--print-stats"], env=environment, text=True)
        statistics = dict(line.split() for line in printed.splitlines())
        return (tmp_path / f"{machine}.o").read_bytes(), int(statistics["remote_storage_hit"])

    small = "int answer(void) { return 42; }"
    compiled, hits = build("first", small)
    assert hits == 0
    cached, hits = build("second", small)
    assert hits > 0
    assert cached == compiled

    noise = ",".join(map(str, os.urandom(2 * BODY_LIMIT_BYTES)))
    build("third", f"unsigned char noise[] = {{{noise}}};")
    warning = until(lambda: node.log("request.too_large"), 60, "the refusal is logged")[0]
    assert (warning["limit"], warning["limit_bytes"]) == ("body_too_large", BODY_LIMIT_BYTES)
    assert warning["key"].startswith("hash:")
