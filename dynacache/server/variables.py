"""The ``DYNACACHE_`` environment variables: which set a node's options, and which are probably mistakes."""

import difflib
import re
from collections.abc import Collection, Mapping
from typing import Final

from dynacache.core.events import Note
from dynacache.errors import InvalidOption

_PREFIX: Final = "DYNACACHE_"
_OF_NODES: Final = ("COMPILED", "SECRET", "SECRET_FILE")
"""What a node reads besides its options."""
_OF_CLIENTS: Final = ("NAMESPACE", "SERVER", "SESSION", "TIMEOUT", "TLS", "TOKEN", "TOKEN_FILE")
_OF_TESTS: Final = "TEST_"
_OF_APPLICATIONS: Final = ("HOST", "NAME", "PORT", "ZONE")
"""They tell an application where it or its node is. A node may share that environment, so it only warns of them."""
_CONFIG_FILE: Final = ("CONFIG", "CONFIG_FILE")
_FLAGS: Final = {"MEMORY": "memory.limit_bytes", "SEED": "cluster.seeds"}
"""The flags that are not named after their options."""
_SERVICE_LINK: Final = re.compile(r"\w+_(SERVICE_(HOST=|PORT[_=])|PORT_\d+_(TCP|UDP|SCTP)|PORT=(tcp|udp|sctp)://)")
"""The start of an assignment that Kubernetes adds for a Service whose name begins with dynacache."""


def options_in(environment: Mapping[str, str], options: Collection[str]) -> dict[str, str]:
    """Return the values that the environment gives, by ``section.option``."""
    given = _own_variables(environment)
    return {option: given[_name_of(option)] for option in options if _name_of(option) in given}


def refuse_misnamed(
    environment: Mapping[str, str], values: Mapping[str, object], given: Collection[str], *, has_file: bool
) -> None:
    """Raise InvalidOption for a variable that is named after a flag or option, which would silently keep its default.

    ``values`` has every option's value, and ``given`` the options that some source has set. A variable may be meant
    for a flag, as in ``--data-dir $DYNACACHE_DATA_DIR``.
    """
    meanings = _meanings(values)
    known = {*map(_name_of, values), *_OF_NODES, *_OF_CLIENTS, *_OF_APPLICATIONS}
    for name, text in sorted(_own_variables(environment).items()):
        option = None if name in known else meanings.get(name.upper())
        is_lost = option is not None and option not in given and text.strip().lower() != str(values[option]).lower()
        if is_lost or (name in _CONFIG_FILE and not has_file):
            raise InvalidOption(f"{_PREFIX}{name} is not an option; {_hint(name, values)}")


def unknown_variables(environment: Mapping[str, str], options: Collection[str]) -> list[Note]:
    """Return a warning for each variable that nothing reads. It leaves out the value, which may be a secret."""
    known = {*map(_name_of, options), *_OF_NODES, *_OF_CLIENTS}
    notes = []
    for name in sorted(_own_variables(environment)):
        if name not in known and not name.startswith(_OF_TESTS):
            text = f"{_PREFIX}{name} is not an option, and is ignored; {_hint(name, options)}"
            notes.append(Note("config.unknown_variable", {"variable": _PREFIX + name, "text": text}, "warning"))
    return notes


def _own_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with our prefix, by the rest of their name. An empty one counts as unset."""
    return {
        name.removeprefix(_PREFIX): value
        for name, value in environment.items()
        if name.startswith(_PREFIX) and value.strip() and not _SERVICE_LINK.match(f"{name}={value}")
    }


def _name_of(option: str) -> str:
    return option.upper().replace(".", "_")


def _meanings(options: Collection[str]) -> dict[str, str]:
    """Return the options by their full names, their names within their sections, and their flags."""
    # A bare port or host is rarely meant for HTTP.
    network_last = sorted(options, key=lambda option: option.startswith("network."))
    bare = {_name_of(option.partition(".")[2]): option for option in network_last}
    return bare | {_name_of(option): option for option in options} | _FLAGS


def _hint(name: str, options: Collection[str]) -> str:
    if name in _CONFIG_FILE:
        return "give the file with --config"
    variables = {each: _name_of(option) for each, option in _meanings(options).items()}
    variables |= {each: each for each in _OF_NODES}
    close = difflib.get_close_matches(name.upper(), variables, n=1, cutoff=0.7)
    return f"did you mean {_PREFIX}{variables[close[0]]}?" if close else f"expected {_PREFIX}SECTION_OPTION"
