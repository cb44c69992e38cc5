"""Properties of key derivation, and its agreement with release 0.2.0, whose processes must share entries with ours."""

import dataclasses
import enum
import subprocess
import types
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path, PurePosixPath
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.keys.descriptions import describe
from dynacache.client.tags import shortened


@dataclasses.dataclass
class Box:
    inside: object


class Colour(enum.Enum):
    RED = "red"


def page(db, first, second=1, *, last=None):
    pass


NOON = datetime(2020, 1, 1, 12)  # noqa: DTZ001
ZONES = [UTC, timezone(timedelta(hours=1)), timezone(timedelta(hours=1), "CET"), *map(ZoneInfo, ["CET", "Europe/Rome"])]
TIMES = [NOON, NOON.replace(fold=1), *(NOON.replace(tzinfo=zone) for zone in ZONES)]
NUMBERS = st.sampled_from([0, 1, 1.0, -0.0, 0.0, Decimal("1.0"), Decimal("1.00")])
OTHERS = st.sampled_from([None, True, False, b"", b"1", PurePosixPath("1")])
TEXTS = st.lists(st.sampled_from([*"1,:'\"\\%()[]é ", "None"]), max_size=3).map("".join)


def containers(inner):
    lists = st.lists(inner, max_size=2)
    sets = st.sets(TEXTS, max_size=2).map(sorted).map(set)  # equal sets print alike
    return lists | lists.map(tuple) | st.dictionaries(TEXTS, inner, max_size=2) | inner.map(Box) | sets


LEAVES = NUMBERS | OTHERS | TEXTS | st.just(Colour.RED)
VALUES = st.recursive(LEAVES | st.sampled_from(TIMES), containers, max_leaves=3)


def key_of(*args, key=None, maker=KeyMaker, **kwargs):
    return maker(page, key, (), "db").key((object(), *args), kwargs)


def assert_one_key_each(calls, **options):
    keys = {}
    for call in calls:
        assert keys.setdefault(key_of(*call, **options), repr(call)) == repr(call)


@given(st.lists(st.tuples(VALUES, VALUES), max_size=6))
def test_different_calls_have_different_default_keys(calls):
    assert_one_key_each(calls + [(describe(first), second) for first, second in calls])


@pytest.mark.slow
@pytest.mark.every_python
@given(st.lists(OTHERS | TEXTS | containers(VALUES), max_size=4))
def test_no_text_stands_for_another_value_in_a_template(values):
    for _ in range(3):  # what a visitor would type to get each key
        values = values + [key_of(value, key="k:{first}")[2:] for value in values]
    assert_one_key_each([(value,) for value in values], key="k:{first}")
    assert_one_key_each([(a, b) for a in values[:6] for b in values[:6]], key="k:{first}:{second}")


@pytest.mark.parametrize("key", [None, "k:{first}"])
def test_time_zones_count(key):
    assert_one_key_each([(each,) for each in TIMES], key=key)


def test_a_number_and_its_text_differ_where_the_annotation_allows_both():
    def find(name: int | str):
        pass

    keys = [KeyMaker(find, "k:{name}", (), ()).key((each,), {}) for each in (7, "7", "'7'", "ada")]
    assert keys == ["k:7", "k:'7'", "k:''7''", "k:ada"]


@given(VALUES, VALUES, st.sampled_from([None, "k:{first}:{second}"]))
def test_every_spelling_of_a_call_has_its_key_or_raises(first, second, key):
    keys, expected = KeyMaker(page, key, (), "db"), key_of(first, second, key=key)
    assert key_of(second=second, first=first, last=None, key=key) == expected
    assert keys.key_of_some((), first=first, second=second) == keys.key_of_some((), None, first, second) == expected
    assert keys.key_of_some((), object(), first) == key_of(first, key=key)
    assert keys.key_of_some((), None, first) == key_of(first, key=key)
    with pytest.raises(TypeError, match="second="):
        keys.key_of_some((), [first], second)


@given(st.text("aé€", max_size=4), st.text("aé€", max_size=4), st.integers(1000, 1030))
def test_long_keys_are_shortened_and_stay_apart(first, second, length):
    texts = ["x" * 955 + (first * length + "x" * length)[: length - 955] + end for end in (first, second, "")]
    texts += [key_of(text, key="{first}") for text in texts]
    assert_one_key_each([(text,) for text in texts], key="{first}")
    assert all(len(key_of(text, key="{first}").encode()) <= 1024 for text in texts)


def test_a_long_tag_is_shortened_as_invalidate_tag_does():
    assert KeyMaker(page, None, ["t:{first}"], ()).tags((0, "é" * 99), {}) == [shortened("t:" + "é" * 99).encode()]
    assert len(shortened("é" * 99).encode()) == 128
    assert shortened("x" * 128) == "x" * 128


@pytest.fixture(scope="session")
def released_maker(missing):
    command = ["git", "show", "0ccaa6d:dynacache/patterns/keys.py"]
    try:
        source = subprocess.run(command, cwd=Path(__file__).parent, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        missing("history", "needs a Git clone that has commit 0ccaa6d (git fetch --unshallow)")
    source = source.replace(b"dynacache.client.values", b"dynacache.common.encoding.values")
    module = types.ModuleType("released_keys")
    exec(source, vars(module))
    return module.KeyMaker


UNAMBIGUOUS = st.recursive(LEAVES | st.sampled_from([NOON, *TIMES[2:4]]), containers, max_leaves=3)
WORDS = st.sampled_from(["7", "(hello)", '{"a": 1}', "none", "a.b", "[draft] x", "it's", "x" * 500]) | st.text("a:% é")


@given(UNAMBIGUOUS | st.sampled_from(TIMES[5:]), UNAMBIGUOUS | WORDS)
def test_default_keys_are_those_of_the_last_release(released_maker, first, second):
    assert key_of(first, second) == key_of(first, second, maker=released_maker)


@given(*[UNAMBIGUOUS.filter(lambda value: not isinstance(value, str)) | WORDS] * 2)
def test_template_keys_are_those_of_the_last_release(released_maker, first, second):
    for key in ("k:{first}:{second}", "{{{first!r}}}/{last}"):
        released = key_of(first, second, key=key, maker=released_maker)
        assert key_of(first, second, key=key) == released or len(released.encode()) > 1024


def test_tags_are_those_of_the_last_release(released_maker):
    new, old = (maker(page, None, ["t:{first}"], ()) for maker in (KeyMaker, released_maker))
    for value in (None, "None", 7, "x" * 126, [1], *TIMES):
        assert new.tags((0, value), {}) == old.tags((0, value), {})
