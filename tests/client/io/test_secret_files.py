"""A client with ``secret_file`` follows a rotation without a restart."""

import pytest

import dynacache
from dynacache import AuthenticationFailed, InvalidRequest, RetryPolicy
from tests.client.io.fake_node import FakeCluster
from tests.client.io.shells import SHELLS, run

PATIENT = {"timeout": 60, "retries": RetryPolicy(attempts_limit=1, attempt_timeout_s=20)}


@pytest.fixture(params=SHELLS)
def shell(request):
    return request.param


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "secret").write_text("\ufeff\r\nold\r\naccept other\r\n")
    return path


@pytest.mark.parametrize("accepted", ["old", "new"])
def test_the_file_is_read_again_only_when_its_secret_is_refused(shell, file, accepted):
    async def scenario(client):
        file.write_text("new\n")
        assert await client.set("k", 1)

    with FakeCluster(1, accepted) as cluster:
        run(shell, cluster.addresses, scenario, secret_file=file, lazy=True, **PATIENT)


@pytest.mark.parametrize(
    "change", [lambda file: None, lambda file: file.write_text("wrong"), lambda file: file.unlink()]
)
def test_a_file_without_the_secret_leaves_the_refusal(shell, file, change):
    async def scenario(client):
        change(file)
        with pytest.raises(AuthenticationFailed):
            await client.get("k")

    with FakeCluster(1, "new") as cluster:
        run(shell, cluster.addresses, scenario, secret_file=str(file), lazy=True, **PATIENT)
        assert cluster.nodes[0].accepted <= 4


@pytest.mark.parametrize("create", [dynacache.Client, dynacache.connect])
def test_a_bad_file_is_refused_at_once(create, file):
    (empty := file.with_name("empty")).write_text(" \n")
    for options, cause in [
        ({"secret_file": file.with_name("absent")}, "cannot read .*absent: No such file"),
        ({"secret_file": file.parent}, "Is a directory"),
        ({"secret_file": empty}, "is empty"),
        ({"secret_file": 7}, "expected a path"),
        ({"secret_file": file, "secret": "old"}, "only one of"),
    ]:
        with pytest.raises(InvalidRequest, match=cause):
            create("127.0.0.1:1", lazy=True, **options)


def test_a_node_in_memory_needs_no_file(file):
    with dynacache.Client("memory://", secret_file=file.with_name("absent")) as cache:
        assert cache.ping()
