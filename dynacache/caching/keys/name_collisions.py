"""Refuses a function or class whose name already stands for a different one in keys.

A factory, or a decorator without ``functools.wraps``, makes many functions of one name. What tells them apart cannot go
into the key: a factory that runs once may capture values that differ between processes, whose keys must agree. Nor can
they be numbered, because processes may create them in any order. `captures` keeps their results apart by the data that
they have captured. A second function is compared with the first in what that leaves out: its code, and what its
decorators hold. Functions in other processes cannot be compared.
"""

import enum
import hashlib
import inspect
import weakref
from collections.abc import Collection, Iterable, Iterator
from types import FunctionType
from typing import Any

import attrs

from dynacache.caching.bytecode import contents_of
from dynacache.caching.keys.closures import DEPTH_LIMIT, Role, capturable_names, captured, digest_of, parts_of
from dynacache.caching.keys.descriptions import PLAIN, SCRIPT_MODULES, name_of
from dynacache.client.functions import Functions
from dynacache.errors import InvalidRequest

_Trait = tuple[str, Any, Any]
"""What it is called, its value, and the variable or object that holds it."""


@attrs.define(eq=False)
class _Snapshot:
    """The traits of the first function or class of a name. It keeps only data alive."""

    traits: dict[str, tuple[Any, Any, bytes]]

    @classmethod
    def of(cls, traits: Iterable[_Trait]) -> "_Snapshot":
        digests = [(path, value, holder, digest_of(value)) for path, value, holder in traits]
        return cls({path: (value, holder, digest) for path, value, holder, digest in digests if digest})

    def difference(self, traits: Iterable[_Trait]) -> str | None:
        for path, value, holder in traits:
            first, first_holder, digest = self.traits.get(path, (value, None, b""))
            is_shared = value is first or (holder is not None and holder is first_holder)
            if not is_shared and digest_of(value) not in (digest, b""):
                return path
        return None


def claim(functions: Functions, namespace: str, function: Any, ignored: Collection[str]) -> "ClassNames":
    """Note a function, and return the classes of its namesakes. Raises InvalidRequest if another has its keys.

    A definition in a reloaded module, in a later cell of a notebook or at the prompt replaces the earlier one.
    Functions with another `script_digest` keep their results apart, so they may share keys.
    """
    inner = function
    while hasattr(inner, "__wrapped__"):
        inner = inner.__wrapped__
    file = getattr(getattr(inner, "__code__", None), "co_filename", "")
    module = getattr(inner, "__globals__", {}).get("__spec__")
    traits = _traits(function, ignored)
    name = namespace, name_of(function), file, script_digest(function, ignored)
    earlier = [each.known[name] for each in functions.sharing_keys() if name in each.known and file != "<stdin>"]
    earlier = [each for each in earlier if each[1] is module]
    for snapshot, _, _ in earlier:
        if path := snapshot.difference(traits):
            raise InvalidRequest(
                f"cached: another function is also named {name[1]} but differs in {path}, so they would return "
                "each other's results; give each its own name or key= template, and use functools.wraps in "
                "decorators"
            )
    functions.known[name] = entry = earlier[0] if earlier else (_Snapshot.of(traits), module, ClassNames())
    classes: ClassNames = entry[2]
    return classes


def _traits(function: Any, ignored: Collection[str]) -> list[_Trait]:
    """Return what to compare of a function. A variable that it ignores is also ignored in its decorators."""
    variables = set(ignored).intersection(capturable_names(function))
    parts = [part for part in parts_of(function, ignored) if part.role is Role.COMPARED]
    traits = [(".".join(part.path), part.value, part.holder) for part in parts if variables.isdisjoint(part.path)]
    return [("ignore=", sorted(ignored), None), *traits]


def script_digest(function: Any, ignored: Iterable[str]) -> bytes:
    """Return the digest of a function's code if it is in ``__main__``, where unrelated programs use the same names."""
    if getattr(function, "__module__", None) not in SCRIPT_MODULES:
        return b""
    text = ascii([sorted(ignored), *_script_code(function, 0)])
    return hashlib.sha256(text.encode()).hexdigest()[:16].encode()


def _script_code(function: Any, depth: int) -> Iterator[object]:
    """Yield the code of a function, and of the functions that it wraps or has captured."""
    inner = inspect.unwrap(function)
    for each in (function,) if inner is function else (function, inner):
        if type(each) is FunctionType and depth < DEPTH_LIMIT:
            yield contents_of(each.__code__)
            for _, value, _ in captured(each):
                if type(value) is FunctionType and value.__module__ in SCRIPT_MODULES and value is not inner:
                    yield from _script_code(value, depth + 1)


@attrs.define(eq=False)
class ClassNames:
    """The classes of one function's arguments. A factory can make several of one name, with different attributes."""

    _accepted: "weakref.WeakSet[type]" = attrs.field(factory=weakref.WeakSet)
    _first: dict[str, _Snapshot] = attrs.field(factory=dict)
    scalars: dict[str, type] = attrs.field(factory=dict)
    """The enums and subclasses of str and int among them, by name."""

    def check(self, values: Iterable[Any]) -> None:
        """Raise InvalidRequest for a class, or an instance of one, whose name has stood for a different class."""
        for value in values:
            kind = value if isinstance(value, type) else type(value)
            if kind in PLAIN or kind in self._accepted:
                continue
            public = [(name, each, None) for name, each in vars(kind).items() if name[:1] != "_" or name == "_fields"]
            if path := self._first.setdefault(name_of(kind), _Snapshot.of(public)).difference(public):
                raise InvalidRequest(
                    f"cannot make a key from {name_of(kind)}, because another class of that name differs in {path}; "
                    "give each class its own __qualname__, or the decorator a key= template"
                )
            if issubclass(kind, enum.Enum | str | int):
                self.scalars[name_of(kind)] = kind
            self._accepted.add(kind)
