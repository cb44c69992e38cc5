"""The command groups of the collection types, generated from the client's handles.

``cache.hash("cart").set("tea", 2)`` becomes ``dynacache hash set cart tea 2``, with the method's docstring as its help.
Methods that take a mapping or iterate are left out. The exit code is 3 if nothing is found or a condition is not met.
"""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any, Final, get_args, get_origin

from cyclopts import App, Parameter, Token

from dynacache.cli.command import Context, key_command
from dynacache.cli.options import Flag, LevelOption, TagOption, TtlOption, parse_json
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table, format_value, lines_result, value_result
from dynacache.client.handles import bitmaps, counters, hashes, hyperloglogs, lists, sets, sorted_sets
from dynacache.client.handles.base import Writing
from dynacache.common.encoding.members import Member

_NOTHING: Final = object()
"""Passed as ``default``, to tell a missing value from a stored None."""

_CONDITIONS: Final = frozenset({"contains", "set_if_absent"})
"""Methods that exit with 3 when they return False."""

_BOOLEAN_LABELS: Final = {
    "Hash.set": ("new", "replaced"),
    "SortedSet.add": ("new", "not new"),
    "SortedSet.add --changed": ("new or changed", "unchanged"),
    "Bitmap.set": ("was set", "was clear"),
    "HyperLogLog.add": ("changed", "unchanged"),
    "HyperLogLog.merge": ("changed", "unchanged"),
}
"""Output for True and False where "no" would read as a failed write."""

_SCORED: Final = str(sorted_sets.Scored)

_JsonOption = Annotated[Flag, Parameter(help="Parse values as JSON, or members if the command takes no value.")]
_STOP: Final = Parameter(help="Position to stop before, unlike in Redis. Leave it out to include the end.")
_POSITIONAL: Final = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.VAR_POSITIONAL)
_VALUE_TYPES: Final = (Any, Member, Iterable[Member])
"""Annotations of values and members, as opposed to keys and numbers."""
_LOOKUP_TYPES: Final = (Any, Member, int)
"""Annotations of a first argument that names the member, value or index to look up."""


def _number(_: Any, tokens: Sequence[Token]) -> int | float:
    """Parse a number. Integers stay integers, so that incrementing does not turn a field into a float."""
    try:
        return int(tokens[0].value)
    except ValueError:
        return float(tokens[0].value)


_CLI_TYPES: Final = {int | float: Annotated[int | float, Parameter(converter=_number)]}


def _group(name: str, maker: str, handle: type[Any]) -> App:
    """Return the commands of one type."""
    group = App(name=name, help=inspect.getdoc(handle))
    for method_name, method in vars(handle).items():
        if not method_name.startswith("_") and callable(method):
            signature = inspect.signature(method)
            parameters = list(signature.parameters.values())[1:]
            takes_mapping = any(get_origin(parameter.annotation) is Mapping for parameter in parameters)
            if not takes_mapping and get_origin(signature.return_annotation) is not Iterator:
                group.command(_command(maker, method, parameters), name=method_name.replace("_", "-"))
    return group


def _command(maker: str, method: Callable[..., Any], parameters: list[inspect.Parameter]) -> Callable[..., int]:
    """Return the command that calls a method."""
    positional = [
        parameter for parameter in parameters if parameter.kind in _POSITIONAL and parameter.name != "default"
    ]
    defaults = {"default": _NOTHING} if any(parameter.name == "default" for parameter in parameters) else {}

    def command(context: Context, key: str, *given: Any, **options: Any) -> Result:
        arguments = _arguments(positional, given, options.pop("json", False))
        if "tag" in options:
            options["tags"] = options.pop("tag")
        handle = getattr(context.client, maker)(key)
        result = getattr(handle, method.__name__)(*arguments, **options, **defaults)
        if _is_missing(method, result):
            what = f"{given[0]!r} not" if given and positional[0].annotation in _LOOKUP_TYPES else "nothing"
            return Result({"key": key, "found": False}, error=f"key {key!r}: {what} found", exit_code=EXIT_NOT_FOUND)
        name = f"{method.__qualname__} --changed" if options.get("changed") else method.__qualname__
        return _result(key, method, result, _BOOLEAN_LABELS.get(name, ("yes", "no")))

    command.__signature__ = inspect.Signature(_parameters(positional, parameters))  # type: ignore[attr-defined]
    first, _, more = " ".join((method.__doc__ or "").split()).replace("``", "`").partition(". ")
    command.__doc__ = f"{first.rstrip('.')}.\n\n{more}"
    return key_command(command)


def _parameters(positional: list[inspect.Parameter], parameters: list[inspect.Parameter]) -> list[inspect.Parameter]:
    """Return the signature of the command."""
    taken = [inspect.Parameter(name, inspect.Parameter.POSITIONAL_ONLY, annotation=str) for name in ("context", "key")]
    for parameter in positional:
        if _takes_the_rest(parameter):
            taken.append(inspect.Parameter(parameter.name, inspect.Parameter.VAR_POSITIONAL, annotation=str))
        else:
            text = str if parameter.default is inspect.Parameter.empty else str | None
            kind: Any = (
                text
                if parameter.annotation in _VALUE_TYPES
                else _CLI_TYPES.get(parameter.annotation, parameter.annotation)
            )
            if parameter.name == "stop":
                kind = Annotated[kind, _STOP]
            taken.append(parameter.replace(kind=inspect.Parameter.POSITIONAL_ONLY, annotation=kind))
    named = [
        parameter
        for parameter in parameters
        if parameter.kind is inspect.Parameter.KEYWORD_ONLY and parameter.name != "ttl"
    ]
    taken += [
        parameter.replace(annotation=Annotated[parameter.annotation, Parameter(negative=())]) for parameter in named
    ]
    added: list[tuple[str, Any, Any]] = [("level", LevelOption, None)]
    creates = Writing in get_args(parameters[-1].annotation)
    if creates or any(parameter.name == "ttl" for parameter in parameters):
        added.append(("ttl", TtlOption, None))
    if creates:
        added.append(("tag", TagOption, ()))
    if any(parameter.annotation in _VALUE_TYPES for parameter in positional):
        added.append(("json", _JsonOption, False))
    return [
        *taken,
        *[
            inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, annotation=kind, default=value)
            for name, kind, value in added
        ],
    ]


def _arguments(positional: list[inspect.Parameter], given: Sequence[Any], as_json: bool) -> list[Any]:
    """Convert command-line arguments to the method's positional arguments."""
    arguments = list(given)
    if as_json:
        kinds = (Any,) if any(parameter.annotation is Any for parameter in positional) else _VALUE_TYPES
        each = [*positional, *[positional[-1]] * len(given)]
        arguments = [
            _from_json(parameter, text) if parameter.annotation in kinds else text
            for parameter, text in zip(each, given, strict=False)
        ]
    if positional and get_origin(positional[-1].annotation) is Iterable:
        before = len(positional) - 1
        return [*arguments[:before], arguments[before:]]
    return arguments


def _takes_the_rest(parameter: inspect.Parameter) -> bool:
    return parameter.kind is inspect.Parameter.VAR_POSITIONAL or get_origin(parameter.annotation) is Iterable


def _from_json(parameter: inspect.Parameter, text: str | None) -> Any:
    document = None if text is None else parse_json(text)
    return document if parameter.annotation is Any else _hashable(document)


def _hashable(member: Any) -> Any:
    return tuple(map(_hashable, member)) if isinstance(member, list) else member


def _is_missing(method: Callable[..., Any], result: Any) -> bool:
    """Return whether the method found nothing."""
    returns = str(inspect.signature(method).return_annotation)
    return result is _NOTHING or (result is None and "None" in returns and returns != "None")


def _result(key: str, method: Callable[..., Any], result: Any, labels: tuple[str, str]) -> Result:
    """Format the return value of a method."""
    returns = str(inspect.signature(method).return_annotation)
    record = {"key": key, "result": list(result) if isinstance(result, set | bitmaps.Bits) else result}
    if returns == "typing.Any":
        return value_result(record, result)
    if isinstance(result, bool):
        failed = not result and method.__name__ in _CONDITIONS
        return Result(record, text=labels[not result], exit_code=EXIT_NOT_FOUND if failed else 0)
    if _SCORED in returns:
        return _scored(record, [result] if isinstance(result, tuple) else result)
    if method.__qualname__ == "SortedSet.scores":
        return _scored(record, result.items())
    if isinstance(result, Mapping):
        rows = tuple((format_value(name), format_value(value)) for name, value in result.items())
        return Result(record, tables=(Table("", ("field", "value"), rows),) if rows else ())
    if isinstance(result, list | set | bitmaps.Bits):
        return lines_result(record, sorted(result, key=format_value) if isinstance(result, set) else list(result))
    if isinstance(result, float) and method.__qualname__.startswith("SortedSet."):
        return Result(record, text=_score(result))
    return value_result(record, "done" if result is None else result)


def _scored(record: Mapping[str, Any], scored: Iterable[sorted_sets.Scored]) -> Result:
    rows = tuple((format_value(member), _score(score)) for member, score in scored)
    return Result(record, tables=(Table("", ("member", "score"), rows),) if rows else ())


def _score(score: float) -> str:
    """Format a score at full precision, since it may be a timestamp."""
    return repr(score).removesuffix(".0")


set_of = _group("set-of", "set_of", sets.SetOf)
hash_group = _group("hash", "hash", hashes.Hash)
sorted_set = _group("sorted-set", "sorted_set", sorted_sets.SortedSet)
list_group = _group("list", "list", lists.List)
bitmap = _group("bitmap", "bitmap", bitmaps.Bitmap)
hyperloglog = _group("hyperloglog", "hyperloglog", hyperloglogs.HyperLogLog)
counter = _group("counter", "counter", counters.Counter)
