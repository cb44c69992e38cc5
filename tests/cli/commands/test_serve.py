"""From flags to options of the configuration, and errors that end a start."""

import pytest

from dynacache.cli.commands.serve import ServeOptions
from dynacache.errors import InvalidOption
from dynacache.server.settings import load_config


def test_flags_left_out_override_nothing():
    assert ServeOptions().overrides() == {}


def test_every_flag_reaches_the_configuration():
    flags = ServeOptions(
        founders=3,
        join=True,
        seed=("127.0.0.1:1", "127.0.0.1:2"),
        host="::1",
        port=7,
        advertise_host="localhost",
        name="n",
        zone="z",
        weight=2,
        memory="64MiB",
        secret="s",
        setting=("storage.eviction=noeviction", "network.idle_timeout_s = 12.5"),
    )
    config = load_config(None, flags.overrides(), {})
    assert config.cluster.founders == 3
    assert config.cluster.join is True
    assert config.cluster.seeds == ("127.0.0.1:1", "127.0.0.1:2")
    network = config.network
    assert (network.host, network.port, network.advertise_host) == ("::1", 7, "localhost")
    assert (network.name, network.zone, network.weight, network.secret) == ("n", "z", 2, "s")
    assert network.idle_timeout_s == 12.5
    assert config.memory.limit_bytes == 64 * 2**20
    assert config.storage.eviction == "noeviction"


def test_named_flags_beat_assignments():
    assert ServeOptions(port=1, setting=("network.port=2",)).overrides()["network.port"] == 1


def test_the_secret_comes_from_one_place(tmp_path):
    path = tmp_path / "secret"
    path.write_text("hidden\n")
    assert ServeOptions(secret_file=path).overrides() == {"network.secret": "hidden", "network.secret_file": str(path)}
    with pytest.raises(InvalidOption):
        ServeOptions(secret="a", secret_file=path).overrides()


@pytest.mark.parametrize("text", ["", "a.b", "ab=c", "a.b.c=d", "=1"])
def test_assignments_that_are_none(text: str):
    with pytest.raises(InvalidOption, match=r"expected section\.option=value"):
        ServeOptions(setting=(text,)).overrides()


@pytest.mark.parametrize(
    ("arguments", "code", "part"),
    [
        (("serve", "--set", "network.prot=1"), 2, "network.prot"),
        (("serve", "--set", "storage.limit_bytes=lots"), 2, "storage.limit_bytes: got 'lots'"),
        (("serve", "--seed", "localhost:x"), 2, "cluster.seeds"),
        (("serve", "--founders", "0"), 2, "founders"),
        (("serve", "--host", "0.0.0.0", "--founders", "1"), 2, "secret"),
        (("serve", "--config", "/does/not/exist.toml"), 2, "/does/not/exist.toml"),
        (("serve", "--port", "0"), 12, "founders"),
    ],
)
def test_a_start_that_cannot_be(command, arguments: tuple[str, ...], code: int, part: str):
    ran = command(*arguments)
    assert ran.code == code
    assert part in ran.err
    assert "Traceback" not in ran.err
