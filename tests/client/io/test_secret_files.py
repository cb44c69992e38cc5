"""A client with ``secret_file`` follows a rotation without a restart."""

import pytest

import dynacache
from dynacache import AuthenticationFailed, InvalidRequest, RetryPolicy
from dynacache.client.io import link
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
def test_a_changed_file_works_whether_or_not_the_node_knows_its_secret(shell, file, accepted):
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


@pytest.mark.parametrize("accepted", ["old", "new"])
def test_a_connection_is_replaced_when_the_file_has_changed(shell, file, accepted, monkeypatch):
    monkeypatch.setattr(link, "_SECRET_CHECK_S", 0.0)

    async def scenario(client):
        assert await client.set("k", 1)
        before = cluster.nodes[0].accepted
        cluster.secret = accepted
        file.write_text("new\n")
        while cluster.nodes[0].accepted == before:
            assert await client.set("k", 2)
        for _ in range(20):
            assert await client.set("k", 3)
        assert cluster.nodes[0].accepted - before == (1 if accepted == "new" else 2)

    with FakeCluster(1, "old") as cluster:
        run(shell, cluster.addresses, scenario, secret_file=file, **PATIENT)


def test_a_url_can_name_the_file_and_an_argument_overrides_it(file):
    with FakeCluster(1, "old") as cluster:
        url = f"dynacache://{cluster.addresses[0]}?secret_file={file}"
        with dynacache.Client(url, **PATIENT) as cache, dynacache.Client(url + "x", secret="old", **PATIENT) as other:
            assert cache.ping()
            assert other.ping()


def test_a_node_in_memory_needs_no_file(file):
    with dynacache.Client("memory://", secret_file=file.with_name("absent")) as cache:
        assert cache.ping()
