"""Rejects a stored result that lacks the classes or fields in its function's return annotation.

An earlier release of the application may have returned a dict where this one returns a model, and stored it without a
digest of its annotation. So the value itself is examined. Only the first item of a collection counts.
"""

import contextlib
import enum
from collections.abc import Callable
from typing import Any, get_args, get_origin

import attrs

from dynacache.caching.annotations import alternatives, evaluated, own_annotations, signature_of
from dynacache.caching.keys.descriptions import is_model
from dynacache.caching.results.annotation_outlines import fields_of, has_fields

_Test = Callable[[Any], bool]


@attrs.define(eq=False)
class Expectation:
    """What the results of one function look like."""

    _function: Any
    _test: _Test | None = None
    """None if every value passes."""
    shape_tag: bytes | None = None
    """Kept here by `codec.shape_tag`, from its first use."""

    def accepts(self, value: Any) -> bool:
        """Return whether the function could have returned a value."""
        if self._function is not None:  # the annotation is read late, when its classes have been defined
            function = self._function
            with contextlib.suppress(Exception):  # it can be any expression
                self._test = check_for(evaluated(signature_of(function).return_annotation, function))
            self._function = None
        test = self._test
        return test is None or test(value)

    def note(self, result: Any) -> None:
        """Stop checking if the function's own result contradicts its annotation, or it would never have a hit."""
        if not self.accepts(result):
            self._test = None


def check_for(annotation: Any) -> _Test | None:
    """Return the test of whether a value fits an evaluated annotation, or None if every value does."""
    tests = [_test_for_one(each) for each in alternatives(annotation) if each is not type(None)]
    if not tests or None in tests:
        return None
    return lambda value: value is None or any(test and test(value) for test in tests)


def _test_for_one(annotation: Any) -> _Test | None:
    kind = get_origin(annotation) or annotation
    if not isinstance(kind, type):
        return None
    if issubclass(kind, enum.Enum):
        return lambda value: isinstance(value, kind)
    if has_fields(kind):
        return _test_for_fields(kind)
    tests = [check_for(each) for each in get_args(annotation) if each is not ...]

    def fits(value: Any) -> bool:
        parts = next(iter(value.items()), ()) if isinstance(value, dict) else value
        is_collection = isinstance(parts, list | tuple | set | frozenset)
        return is_collection and all(not test or test(part) for test, part in zip(tests, parts, strict=False))

    return fits if any(tests) else None


def _test_for_fields(kind: Any) -> _Test:
    if issubclass(kind, dict):
        # __required_keys__ overlooks a NotRequired within a string.
        optional = {name for name, each in own_annotations(kind).items() if "NotRequired[" in str(each)}
        required = kind.__required_keys__ - optional
        return lambda value: isinstance(value, dict) and value.keys() >= required
    names = set(fields_of(kind))
    if is_model(kind):
        origin = kind.__pydantic_generic_metadata__["origin"] or kind
        return lambda value: isinstance(value, origin) and vars(value).keys() >= names
    return lambda value: isinstance(value, kind) and all(hasattr(value, name) for name in names)
