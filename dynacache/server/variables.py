"""The ``DYNACACHE_`` environment variables: which set a node's options, and which are probably mistakes."""

import difflib
import re
from collections.abc import Collection, Mapping
from typing import Final

from dynacache.core.events import Note

_PREFIX: Final = "DYNACACHE_"
_OF_NODES: Final = ("COMPILED", "SECRET", "SECRET_FILE")
"""What a node reads besides its options."""
_OF_CLIENTS: Final = ("NAMESPACE", "SERVER", "SESSION", "TIMEOUT", "TLS", "TOKEN", "TOKEN_FILE")
_OF_TESTS: Final = "TEST_"
_FLAGS: Final = {"MEMORY": "MEMORY_LIMIT_BYTES", "SEED": "CLUSTER_SEEDS"}
"""The flags that are not named after their options."""
_SERVICE_LINK: Final = re.compile(r"\w+_(SERVICE_(HOST=|PORT[_=])|PORT_\d+_(TCP|UDP|SCTP)|PORT=(tcp|udp|sctp)://)")
"""The start of an assignment that Kubernetes adds for a Service whose name begins with dynacache."""


def options_in(environment: Mapping[str, str], options: Collection[str]) -> dict[str, str]:
    """Return the values that the environment gives, by ``section.option``."""
    given = _own_variables(environment)
    return {option: given[_name_of(option)] for option in options if _name_of(option) in given}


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


def _hint(name: str, options: Collection[str]) -> str:
    if name in ("CONFIG", "CONFIG_FILE"):
        return "give the file with --config"
    # A bare port or host is rarely meant for HTTP.
    network_last = sorted(options, key=lambda option: option.startswith("network."))
    meanings = {_name_of(option.partition(".")[2]): _name_of(option) for option in network_last}
    meanings |= {each: each for each in (*map(_name_of, options), *_OF_NODES)}
    meanings |= _FLAGS
    close = difflib.get_close_matches(name.upper(), meanings, n=1, cutoff=0.7)
    return f"did you mean {_PREFIX}{meanings[close[0]]}?" if close else f"expected {_PREFIX}SECTION_OPTION"
