"""Loads a node's configuration. Later sources win: defaults, TOML file, environment, flags.

In the file a section is a table, in the environment an option is ``DYNACACHE_SECTION_OPTION``, and flags arrive as a
map from ``section.option`` to a value. The suffix of an option's name selects its parser, so a new option that ends in
``_bytes``, ``_s``, ``_ms`` or ``_level`` accepts sizes, durations or level names.

Errors never show the value of an unknown option, because it may be a misplaced secret.
"""

import contextlib
import difflib
import operator
import os
import typing
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import attrs

from dynacache.common.parsing import parse_bool, parse_duration, parse_duration_ms, parse_level, parse_size, redact
from dynacache.common.text_files import read_toml
from dynacache.config import Config
from dynacache.errors import InvalidOption
from dynacache.server.memory_limits import parse_memory
from dynacache.server.variables import options_in, refuse_misnamed

_PARSERS: Final = {"_bytes": parse_size, "bytes_per_s": parse_size, "_ms": parse_duration_ms, "_s": parse_duration}
_TYPE_NAMES: Final = {int: "a whole number", float: "a number", str: "a string"}


def load_config(
    path: Path | None = None,
    overrides: Mapping[str, object] | None = None,
    environment: Mapping[str, str] | None = None,
) -> Config:
    """Merge all sources. ``environment`` defaults to the process's. Raises InvalidOption."""
    types = option_types()
    merged: dict[str, object] = {} if path is None else _of_file(path)
    environment = os.environ if environment is None else environment
    merged |= options_in(environment, types)
    merged |= overrides or {}
    sections: dict[str, dict[str, Any]] = {}
    for name, value in merged.items():
        if name not in types:
            raise InvalidOption(f"{name}: unknown option{_hint(name, types)}")
        section, _, option = name.partition(".")
        sections.setdefault(section, {})[option] = _converted(name, types[name], value)
    classes = _section_types()
    config = Config(**{name: classes[name](**options) for name, options in sections.items()})
    values = {name: operator.attrgetter(name)(config) for name in types}
    refuse_misnamed(environment, values, merged, has_file=path is not None)
    return config


def option_types() -> dict[str, Any]:
    """Return the type of every ``section.option``."""
    return {
        f"{name}.{option.name}": option.type
        for name, section in _section_types().items()
        for option in attrs.fields(attrs.resolve_types(section))
        if option.init
    }


def _section_types() -> dict[str, Any]:
    return {section.name: section.type for section in attrs.fields(attrs.resolve_types(Config))}


def _of_file(path: Path) -> dict[str, object]:
    document = read_toml(path, f"configuration file {path}: expected a readable TOML file")
    found: dict[str, object] = {}
    for section, options in document.items():
        if not isinstance(options, dict):
            raise InvalidOption(
                f"{section} in {path}: expected an option inside a [section]{_hint(section, option_types())}"
            )
        found |= {f"{section}.{option}": value for option, value in options.items()}
    return found


def _converted(name: str, wanted: Any, value: object) -> Any:
    if wanted is bool:
        return parse_bool(value, name)
    if wanted == tuple[str, ...]:
        items = value if isinstance(value, list | tuple) else () if value is None else (value,)
        if not all(isinstance(item, str) for item in items):
            raise InvalidOption(f"{name}: got {_shown(name, value)}, expected a list of strings")
        return tuple(items)
    kinds = typing.get_args(wanted) or (wanted,)
    if type(value) in kinds:
        return value
    if name.endswith("_level") and wanted is int and not str(value).strip().isdecimal():
        return int(parse_level(value, name))
    if name == "memory.limit_bytes":
        return parse_memory(value, name)
    for suffix, parse in _PARSERS.items():
        if name.endswith(suffix):
            return parse(value, name)
    if isinstance(value, str) or (type(value) is int and float in kinds):
        with contextlib.suppress(ValueError, OverflowError):
            return kinds[0](value)
    raise InvalidOption(f"{name}: got {_shown(name, value)}, expected {_TYPE_NAMES[kinds[0]]}")


def _shown(name: str, value: object) -> str:
    return f"a value of type {type(value).__name__}" if "secret" in f"{name}{value}" else redact(repr(value))


def _hint(name: str, types: Mapping[str, Any]) -> str:
    if f"network.{name}" in types:  # a bare port, host or secret is rarely meant for HTTP
        return f"; did you mean network.{name}?"
    misplaced = [known for known in types if known.partition(".")[2] == name.rpartition(".")[2]]
    close = difflib.get_close_matches(name, misplaced or types, n=1, cutoff=0 if misplaced else 0.6)
    return f"; did you mean {close[0]}?" if close else ""
