"""Warnings about variables, secrets and the build."""

import sys
from importlib.machinery import ModuleSpec
from types import SimpleNamespace

import attrs
import pytest

from dynacache.cli.commands.serve import ServeOptions
from dynacache.common.extensions import loading
from dynacache.errors import InvalidOption
from dynacache.server.settings import load_config, option_types
from dynacache.server.startup_warnings import startup_warnings


@pytest.fixture(autouse=True)
def _with_lua(monkeypatch):
    """The newest Python may lack it."""
    monkeypatch.setitem(sys.modules, "lupa", SimpleNamespace(__spec__=ModuleSpec("lupa", None)))


def warnings_of(**variables):
    environment = {f"DYNACACHE_{name}": value for name, value in variables.items()}
    return [note.fields["text"] for note in startup_warnings(load_config(environment=environment), environment)]


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("PERSISTENCE_DATADIR", "PERSISTENCE_DATA_DIR"),
        ("ZONE", "NETWORK_ZONE"),
        ("HOST", "NETWORK_HOST"),
        ("PORT", "NETWORK_PORT"),
        ("NAME", "NETWORK_NAME"),
        ("SECRETFILE", "SECRET_FILE"),
    ],
)
def test_an_unknown_variable_is_named_without_its_value(given, meant):
    expected = f"DYNACACHE_{given} is not an option, and is ignored; did you mean DYNACACHE_{meant}?"
    assert warnings_of(**{given: "hidden"}) == [expected]


@pytest.mark.parametrize(
    ("given", "advice"),
    [
        ("DATA_DIR", "did you mean DYNACACHE_PERSISTENCE_DATA_DIR?"),
        ("network_zone", "did you mean DYNACACHE_NETWORK_ZONE?"),
        ("MEMORY", "did you mean DYNACACHE_MEMORY_LIMIT_BYTES?"),
        ("SEED", "did you mean DYNACACHE_CLUSTER_SEEDS?"),
        ("CONFIG", "give the file with --config"),
    ],
)
def test_a_variable_that_is_named_after_a_flag_or_option_is_refused(given, advice):
    with pytest.raises(InvalidOption) as refusal:
        warnings_of(**{given: "hidden"})
    assert str(refusal.value) == f"DYNACACHE_{given} is not an option; {advice}"


def test_the_name_of_every_flag_is_read_or_refused():
    read = {option.replace(".", "_") for option in option_types()} | {"secret", "secret_file"}
    for flag in (
        set(attrs.fields_dict(ServeOptions)) - read - {"host", "name", "port", "zone", "setting", "demo_folder"}
    ):
        with pytest.raises(InvalidOption, match="is not an option"):
            warnings_of(**{flag.upper(): "hidden"})


def test_such_a_variable_may_feed_a_flag_or_repeat_the_default():
    environment = {"DYNACACHE_DATA_DIR": "/data", "DYNACACHE_REPLICATION_FACTOR": "3"}
    flags = {"persistence.data_dir": "/data"}
    assert load_config(None, flags, environment).persistence.data_dir == "/data"


@pytest.mark.parametrize("service", ["", "NODES_", "HTTP_"])
def test_the_variables_of_kubernetes_and_of_clients_are_harmless(service):
    links = {
        "SERVICE_HOST": "10.0.0.1",
        "SERVICE_PORT": "7400",
        "SERVICE_PORT_NATIVE": "7400",
        "PORT": "tcp://10.0.0.1:7400",
        "PORT_7400_UDP": "udp://10.0.0.1:7400",
        "PORT_7400_TCP_ADDR": "10.0.0.1",
    }
    assert warnings_of(SERVER="a", TOKEN="b", **{service + name: value for name, value in links.items()}) == []


def test_only_the_cluster_secret_keeps_its_newline():
    config = load_config(environment={"DYNACACHE_NETWORK_SECRET": "hush\n", "DYNACACHE_HTTP_SECRET": "web\r\n"})
    assert (config.network.secret, config.http.secret) == ("hush\n", "web")
    assert [note.event for note in startup_warnings(config, {})] == ["secret.whitespace"]
    assert warnings_of(NETWORK_SECRET="hush") == []


def test_the_slow_build_is_announced_unless_it_was_chosen(monkeypatch):
    monkeypatch.setattr(loading, "_installed_binaries", dict)
    monkeypatch.setenv(loading.VARIABLE, "")
    (warning,) = warnings_of()
    assert "install a C compiler" in warning
    monkeypatch.setenv(loading.VARIABLE, "0")
    assert warnings_of() == []


def test_a_node_without_lua_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa", None)
    (warning,) = warnings_of()
    assert warning.endswith("pip install 'dynacache[lua]'")
