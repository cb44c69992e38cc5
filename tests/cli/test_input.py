"""Flags, variables and files as people write them, and errors that keep the secret to themselves."""

import gzip
import json
import lzma
import traceback
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import pytest

from dynacache.cli.app import app
from dynacache.cli.commands.serve import ServeOptions
from dynacache.cli.connection import read_secret
from dynacache.cli.harness.traces import read_sized_trace
from dynacache.errors import InvalidOption
from dynacache.server.settings import load_config


def parsed(*words):
    return app.parse_args(list(words), exit_on_error=False, print_error=False)[1].arguments


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("set k v --ttl 10m --level QUORUM", {"ttl": 600, "level": "quorum"}),
        ("touch k 1h30m", {"seconds": 5400}),
        ("hash set k f v --ttl 250ms --level Strict-Quorum", {"ttl": 0.25, "level": "strict_quorum"}),
        (
            "namespaces set n --default-ttl 1d --default-read-level ALL",
            {"default_ttl": 86_400, "default_read_level": "all"},
        ),
        ("namespaces drop n --level ALL", {"level": "all"}),
        ("flush --level ALL", {"level": "all"}),
        ("scan --level ONE", {"level": "one"}),
        ("watch --seconds 2m", {"seconds": 120}),
        ("handoff limit 8Mi", {"bytes_per_s": 8 << 20}),
        ("serve --seed [::1]:1", {"options": ServeOptions(seed=("[::1]:1",))}),
        ("set none null --tag [1]", {"key": "none", "value": "null", "tag": ("[1]",)}),
        ("scan --pattern None", {"pattern": "None"}),
    ],
)
def test_flags(line, expected):
    assert parsed(*line.split()).items() >= expected.items()


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("memory.limit_bytes", "1g", 10**9),
        ("transfer.bytes_per_s", "8Mi", 8 << 20),
        ("hints.lifetime_ms", "10m", 600_000),
        ("hints.lifetime_ms", "5000", 5000),
        ("network.idle_timeout_s", "1h", 3600),
        ("network.host", "[::1]", "::1"),
        ("coordination.default_read_level", "QUORUM", 2),
        ("cluster.join", "Yes", True),
        ("cluster.seeds", "a b:1,[::1]", ("a:7400", "b:1", "[::1]:7400")),
    ],
)
def test_an_option_means_the_same_in_every_source(tmp_path, name, text, expected):
    section, option = name.split(".")
    path = tmp_path / "node.toml"
    path.write_text(f'{name} = "{text}"')
    for config in (
        load_config(path, None, {}),
        load_config(None, None, {f"DYNACACHE_{section}_{option}".upper(): text}),
        load_config(None, ServeOptions(setting=(f"{name}={text}",)).overrides(), {}),
    ):
        assert getattr(getattr(config, section), option) == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_files(command, fake_client, tmp_path, encoding, newline):
    def saved(text, name="file", compress=bytes):
        (tmp_path / name).write_bytes(compress(f"{text}\n\n\n".replace("\n", newline).encode(encoding)))
        return tmp_path / name

    assert load_config(saved('[network]\nzone = "süd"'), None, {}).network.zone == "süd"
    assert read_secret(saved("grün \nsecond")) == "grün"
    assert command("atomic", str(saved("set a 'ü\u2028'\nset b c"))).code == 0
    assert fake_client.values == {b"a": "ü\u2028", b"b": "c"}
    for name, compress in (("t.txt", bytes), ("t.xz", lzma.compress), ("t.gz", gzip.compress)):
        assert list(read_sized_trace(saved("ä 5\n\nb\nc", name, compress), 2)) == [("ä".encode(), 5), (b"b", None)]


def test_a_toml_error_names_its_place(tmp_path):
    (tmp_path / "node.toml").write_text("[network]\nport =\u00a01", "utf-8")
    with pytest.raises(InvalidOption, match=r"line 2, column 7"):
        load_config(tmp_path / "node.toml", None, {})


@pytest.mark.parametrize(
    "line",
    [
        *("set a b --version X", "--version set a b", "set a --version", "set a -h", "set a --help"),
        *(
            "set -h cache1 a b",
            "-h cache1 set a b",
            "flush -h cache1",
            "delete a --version 1",
            "hash set a b c --version X",
        ),
        *("cluster leave n1 --version", "--version namespaces drop n", "set a b --tag --help"),
    ],
)
def test_a_global_flag_cannot_swallow_a_command(command, fake_client, line):
    ran = command(*line.split())
    assert (ran.code, fake_client.calls) == (2, [])
    assert "was not run" in ran.err


@pytest.mark.parametrize("line", ["--version", "serve --version", "-h", "hash set -h", "serve --port 1 --help"])
def test_global_flags_still_work(command, line):
    ran = command(*line.split())
    assert (ran.code, bool(ran.out)) == (0, True)


@pytest.mark.parametrize("value", ["--version", "--help", "-h"])
def test_a_flag_can_be_stored(command, fake_client, value):
    assert command("set", "--", "a", value).code == 0
    assert command("get", "a").out == f"{value}\n"


def test_flags_beat_the_url_which_beats_the_environment(command, fake_client, opened, monkeypatch, tmp_path):
    (tmp_path / "secret").write_text("filed")
    for name, value in (("SECRET", "hunter2"), ("NAMESPACE", "env"), ("TIMEOUT", "1s"), ("SERVER", "a, [::1]:2")):
        monkeypatch.setenv(f"DYNACACHE_{name}", value)
    url = ("-s", "dynacache://:hunter3@a,[::1]:2/url?timeout=2s")
    for flags in ((), url, (*url, "-n", "none", "--timeout", "3s", "--secret-file", str(tmp_path / "secret"))):
        command("get", "k", *flags)
    command("get", "k", "-s", f"dynacache://a,[::1]:2/url?secret_file={tmp_path / 'secret'}")
    assert [(each.secret, each.namespace_name, each.timeout) for each in opened] == [
        ("hunter2", "env", 1),
        ("hunter3", "url", 2),
        ("filed", "none", 3),
        ("filed", "url", 1),
    ]
    assert {each.addresses for each in opened} == {("a:7400", "[::1]:2")}
    assert "hunter" not in repr([opened, ServeOptions(secret="hunter2", setting=("network.secret=hunter2",))])
    assert ServeOptions().overrides() == {"network.secret": "hunter2", "network.secret_file": ""}
    filed = {"network.secret": "filed", "network.secret_file": str(tmp_path / "secret")}
    assert ServeOptions(secret_file=tmp_path / "secret").overrides() == filed


@pytest.mark.parametrize(
    "line",
    [
        *("serve --set secret=hunter2", "serve --set network.secrt=hunter2", "serve --set network.secret:hunter2=="),
        *("serve --set network.secret hunter2", "serve network.secret=hunter2", "serve --secret --hunter2"),
        *("serve --secret my hunter2", "serve --secret hunter2 --secret hunter2", "--secret=hunter2 serve"),
        *("serve --set memory.limit_bytes=1g,network.secret=hunter2", "serve DYNACACHE_SECRET=hunter2"),
        *("serve --seed dynacache://:hunter2@a", "serve --host dynacache://:hunter2@a", "get k --secret=hunter2"),
        *("get k --secret hunter2", "get k dynacache://:hunter2@a", "get k -s dynacache://:hunter2@a:x"),
        *(
            "--server=dynacache://:hunter2@a gte k",
            "--server=dynacache://:hunter2@a serve",
            "--sever=dynacache://:hunter2@a get k",
            "get k -s redis://:hunter2@a",
            "serve --port --secret=hunter2",
        ),
    ],
)
def test_usage_errors_hide_the_secret(command, fake_client, line):
    ran = command(*line.split())
    assert ran.code == 2
    assert "hunter2" not in ran.out + ran.err


@pytest.mark.parametrize(
    "content",
    [
        *(b'secret = "hunter2"', b'[cluster]\nsecret = "hunter2"', b'[network]\npassword = "hunter2"'),
        *(b'[[network]]\nsecret = "hunter2"', b"[network]\nsecret = hunter2", b'[network]\nsecret = ["hunter2"]'),
        *(b'[dynacache.network]\nsecret = "hunter2"', b'[network]\nsecret = "hunter2\xe9"'),
    ],
)
def test_configuration_errors_hide_the_secret(tmp_path_factory, content):
    path = tmp_path_factory.mktemp("config") / "node.toml"
    path.write_bytes(content)
    with pytest.raises(InvalidOption) as caught:
        load_config(path, None, {})
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (datetime(2026, 1, 2, 3, 4, tzinfo=UTC), "2026-01-02T03:04:00+00:00"),
        (Decimal("1.10"), "1.10"),
        (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        ({10, 9}, [9, 10]),
        ({date(2026, 1, 2): {"a", 1}}, {"2026-01-02": ["a", 1]}),
    ],
)
def test_get_prints_python_values(command, fake_client, value, plain):
    fake_client.set("k", value)
    assert command("get", "k").out.strip() == (plain if isinstance(plain, str) else json.dumps(plain))
    assert json.loads(command("get", "k", "--output", "json").out)["value"] == plain


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("increment k 1.5", "DELTA"),
        ("increment k -.5", "DELTA"),
        ("increment k 1.5e-1", "DELTA"),
        ("counter increment k 2.5", "BY"),
        ("bitmap set k 1.7", "OFFSET"),
        ("list range k 0 1.5", "STOP"),
        ("sorted-set range-by-score k 0.5 1.5 --offset 1.5", "--offset"),
        ("scan --limit=0.4", "--limit"),
        ("namespaces set n --replication-factor 2.5", "--replication-factor"),
        ("repair start --partition 1 --partition 2.5", "--partition"),
        ("handoff limit 1.5", "size"),
        ("serve --port 7400.5", "--port"),
        ("sim membership --nodes 10.5", "--nodes"),
        ("demo --nodes 3.5", "--nodes"),
    ],
)
def test_an_integer_parameter_refuses_a_fraction(line, name):
    with pytest.raises(InvalidOption, match=f"^{name}: got .*, expected (an integer|whole bytes)"):
        parsed(*line.split())


def test_a_whole_number_with_a_decimal_point_is_exact():
    assert parsed("increment", "k", "9007199254740993.0")["delta"] == 9007199254740993
