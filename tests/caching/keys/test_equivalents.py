"""An invalidation reaches the other forms of its arguments, and the results of scripts stay apart."""

import enum
import itertools
import os
import subprocess
import sys
import uuid

import pytest
from django.utils.functional import SimpleLazyObject, lazystr
from django.utils.safestring import mark_safe
from werkzeug.local import LocalProxy

import dynacache
from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.common import fast_paths

OPTIONS = {"ttl": 600, "timeout": 60}
NUMBERS = itertools.count()


class Status(enum.StrEnum):
    PAID = "paid"


def orders(status: Status | list[Status] | None, other: Status = Status.PAID):
    return next(NUMBERS)


@pytest.fixture
def cache():
    with dynacache.Client(f"memory://equivalents/{uuid.uuid4().hex}?timeout=60s") as client:
        yield client


@pytest.mark.parametrize("key", [None, "{status}:{other}", lambda status, other=0: repr(status)])
@pytest.mark.parametrize(
    "wrap",
    [str, Status, mark_safe, lazystr, lambda it: SimpleLazyObject(lambda: it), lambda it: LocalProxy(lambda: it)],
)
def test_the_plain_form_and_the_annotated_member_are_invalidated(cache, key, wrap):
    function = cache.cached(key=key, strict=True, **OPTIONS)(orders)
    calls = list(itertools.product(["paid", Status.PAID, ["paid"], [Status.PAID]], ["paid", Status.PAID]))
    before = [function(*each) for each in calls]
    assert key or len(set(before)) == len(calls)
    kept = function("open")
    function.invalidate(wrap("paid"))
    function.invalidate(status=[wrap("paid")])
    assert min(function(*each) for each in calls) > kept == function("open")


class Priority(enum.IntEnum):
    HIGH = 1


class Color(enum.Enum):
    RED = "red"


def unannotated(value):
    return next(NUMBERS)


@pytest.mark.parametrize(
    ("given", "plain"),
    [(Status.PAID, "paid"), (Priority.HIGH, 1), (Color.RED, "red"), (mark_safe("a"), "a"), ([Status.PAID], ["paid"])],
)
def test_a_plain_argument_reaches_other_forms_without_an_annotation(cache, given, plain):
    function = cache.cached(strict=True, **OPTIONS)(unannotated)
    function(given)
    kept = function("other")
    function.invalidate(plain)
    assert function(given) > kept == function("other")


@pytest.mark.parametrize("member", [Status.PAID, Priority.HIGH])
def test_a_process_that_only_invalidates_finds_the_imported_enums(member):
    reader, writer = (KeyMaker(unannotated, None, (), ()) for _ in range(2))
    assert reader.key((member,), {}) in writer.keys_to_invalidate((), (member.value,), {})


def paged(customer, db=None, page=1, site=1):
    return next(NUMBERS)


@pytest.mark.parametrize("ignore", [(), "db"])
def test_no_integer_enum_is_guessed_for_a_default_that_is_left_out(ignore):
    keys = KeyMaker(paged, None, (), ignore)
    assert keys.keys_to_invalidate((), (9120,), {}) == [keys.key((9120,), {})]
    assert keys.key((9120,), {"page": Priority.HIGH}) in keys.keys_to_invalidate((), (9120,), {"page": 1})


def test_many_guesses_are_reported_once(cache, caplog):
    kept = [enum.IntEnum(f"Choice{number}", {"RARE": 70_001}, module=__name__) for number in range(8)]
    function = cache.cached(**OPTIONS)(paged)
    function.invalidate(9120)
    assert not caplog.records
    for each in kept[:2]:
        function.invalidate(9120, page=each.RARE.value)
    [message] = caplog.messages
    assert "sent 9; annotate 'page' with" in message


def test_a_guessed_enum_does_not_hide_a_wrong_argument(cache):
    with pytest.raises(AttributeError):
        cache.cached(key=lambda value: value.name, **OPTIONS)(unannotated).invalidate("paid")


@pytest.mark.parametrize("tag", [f"color:{Color.RED}", "color:red"])
def test_a_tag_matches_an_enum_by_its_value_and_as_an_f_string_shows_it(cache, tag):
    function = cache.cached(tags=["color:{value}"], strict=True, **OPTIONS)(unannotated)
    before = function(Color.RED)
    assert function(Color.RED) == before
    cache.invalidate_tag(tag)
    assert function(Color.RED) > before


def test_the_second_spelling_of_a_tag_never_exceeds_the_limit(cache):
    tags = [f"{number}:{{value}}" for number in range(40)]
    function = cache.cached(tags=tags, stale_if_error=9, strict=True, **OPTIONS)(unannotated)
    assert function(Color.RED) == function(Color.RED)


@pytest.mark.slow  # the test extra has no NumPy
def test_a_numpy_number_stands_for_the_plain_one(cache):
    import numpy

    function = cache.cached(key="{status}", strict=True, **OPTIONS)(orders)
    before = function(7)
    function.invalidate(numpy.int64(7))
    assert function(7) > before


def test_very_many_arguments_change_their_form_together(cache):
    @cache.cached(**OPTIONS)
    def function(*statuses: Status):
        return next(NUMBERS)

    before = function(*[Status.PAID] * 40)
    function.invalidate(*["paid"] * 40)
    assert function(*[Status.PAID] * 40) > before


def test_without_any_key_all_results_are_dropped_unless_strict(cache, caplog):
    function = cache.cached(**OPTIONS)(orders)
    before = function("paid")
    with pytest.raises(dynacache.InvalidRequest):
        cache.cached(strict=True)(orders).invalidate(object())
    assert function("paid") == before
    function.invalidate(object())
    assert function("paid") > before
    assert "drops all its results" in caplog.text


def defined(cache, module, answer):
    scope = {"__name__": module, "cached": cache.cached(**OPTIONS)}
    exec(compile(f"@cached\ndef load(): return {answer!r}", "main.py", "exec"), scope)
    return scope["load"]


@pytest.mark.parametrize("order", [list, reversed])
def test_scripts_share_keys_and_invalidations_but_not_results(cache, order):
    functions = {answer: defined(cache, "__main__", answer) for answer in ("sales", "salaries")}
    functions["imported"] = defined(cache, functions["sales"].key().removesuffix(".load()"), "imported")
    for loads, invalidated in enumerate(functions.values(), 1):
        invalidated.invalidate()
        for answer, function in order(functions.items()):
            assert [function(), function(), function.statistics().loads] == [answer, answer, loads]
    again = defined(cache, "__main__", "sales")
    assert (again(), again.statistics().loads) == ("sales", 0)


def test_a_script_has_the_same_digest_in_every_process():
    source = (
        "from dynacache.caching.keys.name_collisions import script_digest\n"
        "print(script_digest(lambda words: [each in {'a', 'b', 'c', 'd'} for each in words], ()).decode())"
    )
    first, second = (
        subprocess.check_output(
            [sys.executable, "-c", "\n" * seed + source], env=os.environ | {"PYTHONHASHSEED": str(seed)}
        )
        for seed in (1, 2)
    )
    assert first == second != b"\n"


def annotated(value: int | str):
    return value


def colored(value: Color):
    return value


def red_by_default(value=Color.RED):
    return value


@pytest.mark.parametrize("function", [unannotated, annotated, colored, red_by_default])
@pytest.mark.parametrize(("key", "ignore"), [(None, ()), (None, "value"), ("{value}", ()), ("k:{value:d}", ())])
def test_a_plain_call_is_invalidated_as_on_the_general_path(monkeypatch, function, key, ignore):
    keys = KeyMaker(function, key, (), ignore)

    def outcome(value, *, is_fast):
        monkeypatch.setattr(fast_paths, "enabled", is_fast)
        try:
            return keys.keys_to_invalidate((), (value,), {})
        except Exception as error:
            return repr(error)

    for value in (1, 987_654, 10**500, True, None, -0.0, float("nan"), "", "paid", "red", "é'", "x" * 2000, b"\xff"):
        assert outcome(value, is_fast=True) == outcome(value, is_fast=False)


def test_an_annotation_is_evaluated_until_it_resolves_and_then_never_again():
    evaluations = []
    module = {"__name__": "shop", "noted": lambda kind: evaluations.append(kind) or kind}
    exec("def paint(color: 'noted(Later)'): ...", module)
    keys = KeyMaker(module["paint"], None, (), ())
    plain, member = keys.key(("red",), {}), KeyMaker(module["paint"], None, (), ()).key((Color.RED,), {})
    assert member not in keys.keys_to_invalidate((), ("red",), {})
    module["Later"] = Color
    for _ in range(3):
        assert {plain, member} <= set(keys.keys_to_invalidate((), ("red",), {}))
    assert evaluations == [Color]


def test_an_enum_that_is_defined_after_an_invalidation_is_still_guessed():
    keys = KeyMaker(annotated, None, (), ())
    value = uuid.uuid4().hex
    assert keys.keys_to_invalidate((), (value,), {}) == [keys.key((value,), {})]
    late = enum.StrEnum("Late", {"ONLY": value})
    invalidated = keys.keys_to_invalidate((), (value,), {})
    assert keys.key((late.ONLY,), {}) in invalidated
