"""Relates a batch to the single form: the arguments that an item stands for, and the type of one result."""

import functools
import inspect
from collections.abc import Callable, Collection, Mapping
from typing import Any, get_args

from dynacache.caching.annotations import evaluated, signature_of
from dynacache.caching.results.codec import function_of


class ItemArguments:
    """An item gives the parameters that the key depends on and that are not ``shared``: one, or a tuple of several."""

    def __init__(
        self, signature: inspect.Signature, keyed: Collection[str], instance: tuple[Any, ...], shared: Mapping[str, Any]
    ) -> None:
        parameters = list(signature.parameters.values())[len(instance) :]
        named = [each for each in parameters if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)]
        self._names = [each.name for each in named if each.name in keyed and each.name not in shared]
        if not self._names:
            raise TypeError("many: the key depends on no parameter that the items could be for")
        positional = [each.name for each in parameters if each.kind < each.VAR_POSITIONAL]
        self._position_count = sum(name == other for name, other in zip(self._names, positional, strict=False))
        self._is_alone = len(self._names) == self._position_count == 1
        self._instance = instance
        self._shared = dict(shared)

    def of(self, item: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return the arguments of an item's single call. Raises TypeError."""
        if self._is_alone:
            return (*self._instance, item), self._shared
        values = item if isinstance(item, tuple) and len(self._names) > 1 else (item,)
        if len(values) > len(self._names):
            raise TypeError(f"many: got {item!r:.80}, expected values for {', '.join(self._names)}")
        count = self._position_count
        by_name = dict(zip(self._names[count:], values[count:], strict=False))
        return (*self._instance, *values[:count]), self._shared | by_name


def single_loader(batch_loader: object) -> Callable[[], None]:
    """For a loader that is annotated to return ``dict[str, User]``, return one that is annotated with ``User``."""
    function = function_of(batch_loader)
    try:
        _, result = get_args(evaluated(signature_of(function).return_annotation, function))
        return _annotated(result)
    except Exception:  # it has no such annotation, and an annotation can be any expression
        return _annotated(inspect.Signature.empty)


@functools.lru_cache(maxsize=256)
def _annotated(result: Any) -> Callable[[], None]:
    def loader() -> None:
        """Only its annotation is used."""

    loader.__annotations__ = {"return": result}
    loader.__module__ = "dynacache"
    loader.__qualname__ = "get_or_load_many"
    return loader
