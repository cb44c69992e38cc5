"""The shared parsers accept common spellings, reject the rest by name, and never print a secret."""

import math
import traceback
from datetime import timedelta

import pytest

from dynacache.common import parsing
from dynacache.common.parsing import Target
from dynacache.errors import InvalidOption, InvalidRequest
from dynacache.types import Level


@pytest.mark.parametrize(
    "value",
    [
        "a:1,b,[::1]:3",
        "a:1 b [::1]:3",
        " a:1,\r\n\tb:7400 , [::1]:3, a:1,",
        ["a:1", "b [::1]:3"],
        "dynacache://a:1,b,[::1]:3/",
        "DYNACACHE://a:1, dynacache://b dynacache://[::1]:3",
    ],
)
def test_address_lists(value):
    assert parsing.parse_addresses(value, "x") == (("a", 1), ("b", 7400), ("::1", 3))


@pytest.mark.parametrize("host", ["::1", "fe80::1%eth0", "127.0.0.1", "my_cache-1.example.", "bücher.example"])
def test_formatted_addresses_parse_back(host):
    assert parsing.parse_address(parsing.format_address(host, 9), "x") == (host, 9)
    assert parsing.parse_address(parsing.bracket_ipv6(f"{host}:9"), "x") == (host, 9)
    assert parsing.parse_address(parsing.bracket_ipv6(host), "x") == (host, 7400)


@pytest.mark.parametrize(
    "value",
    [
        *("", " , ", "a:0", "a:65536", "a:x", "a:", ":7400", "[::1", "[::1]7400", "a:²", "redis://a:1", "a:1;b:2"),
        *("a..b", "a" * 64, "a\0", "\udcff", "a 7400", "127.0.0.256", "a/b", "dynacache://", None, [], [7400], b"a"),
    ],
    ids=ascii,
)
def test_bad_addresses(value):
    with pytest.raises(InvalidRequest, match="addresses: got"):
        parsing.parse_target(value, "addresses", InvalidRequest)


@pytest.mark.parametrize(("written", "secret"), [("a/b+c==", "a/b+c=="), ("a@b, c?", "a@b, c?"), ("%C3%A9%25", "é%")])
def test_urls(written, secret):
    target = parsing.parse_target(f"dynacache://:{written}@a,[::1]:2/shop?timeout=2s&lazy=1", "x")
    assert target == Target((("a", 7400), ("::1", 2)), secret, "shop", {"timeout": "2s", "lazy": "1"})
    assert secret not in repr(target)


@pytest.mark.parametrize("colon", ["", ":"])
def test_a_token_needs_no_colon(colon):
    token = "dct_" + "a" * 52
    assert parsing.parse_target(f"dynacache://{colon}{token}@a", "x") == Target((("a", 7400),), token)


@pytest.mark.parametrize(
    "value",
    [
        *("dynacache://:hunter2@a:x", "dynacache://hunter2@a", "dynacache://:hunter2", "redis://u:hunter2@a"),
        *(":hunter2@a", "dynacache:/:hunter2@a", "dynacache://a:x?secret=hunter2", "dynacache://:hunter2%ff@a"),
        *("dynacache://:hunter2@a", "dynacache://:hunter2@a dynacache://:other@b", b"dynacache://:hunter2@a"),
        ["dynacache://:hunter2@a", "dynacache://:hunter2@b"],
    ],
)
def test_errors_hide_the_secret(value):
    with pytest.raises(InvalidOption) as caught:
        parsing.parse_addresses(value, "x")
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


def test_sizes():
    sizes = {"0": 0, "7B": 7, "1kb": 1000, "1KiB": 1024, "1.5 GB": 15 * 10**8, " 2GiB ": 2**31, "1g": 10**9}
    sizes |= {"512Mi": 2**29, "1_000": 1000, ".5k": 500, "4.35MB": 4_350_000, str(2**60 + 1): 2**60 + 1, 12: 12}
    assert {value: parsing.parse_size(value, "x") for value in sizes} == sizes


@pytest.mark.parametrize("value", ["", "MiB", "-1", "1e9", "12 parsecs", "0x10", "1,5GB", "٣", "9" * 99, True, -1, 1.5])
def test_bad_sizes(value):
    with pytest.raises(InvalidOption, match=r"--memory: got .* expected"):
        parsing.parse_size(value, "--memory")


def test_durations():
    seconds = {"10m": 600, "1h30m": 5400, "1H 30 min": 5400, "250ms": 0.25, "1.5": 1.5, "2 days": 172_800, 7: 7}
    seconds |= {"inf": math.inf, "1e3": 1000, timedelta(minutes=2): 120}
    assert {value: parsing.parse_duration(value, "x") for value in seconds} == seconds
    milliseconds = {"250": 250, 250: 250, "1.1s": 1100, "10m": 600_000, timedelta(seconds=1.1): 1100}
    assert {value: parsing.parse_duration_ms(value, "x") for value in milliseconds} == milliseconds


@pytest.mark.parametrize("value", ["", "m", "1h30", "1,5s", "1 month", "1:30", "nan", math.nan, True, None])
def test_bad_durations(value):
    for parse in (parsing.parse_duration, parsing.parse_duration_ms):
        with pytest.raises(InvalidOption, match=r"ttl: got .* 1h30m"):
            parse(value, "ttl")


def test_levels():
    assert parsing.parse_level("QUORUM", "level") is Level.QUORUM
    assert parsing.parse_level("Strict-Quorum", "level") is Level.STRICT_QUORUM
    with pytest.raises(InvalidOption, match="level: got 2, expected one of one, quorum"):
        parsing.parse_level(2, "level")
