"""What `serve` warns of once, before it starts a node or its workers."""

from collections.abc import Mapping
from importlib.util import find_spec
from typing import Final

from dynacache.common.extensions.loading import slow_build_warning
from dynacache.config import Config
from dynacache.core.events import Note
from dynacache.core.redis.lua.scripts import NEEDS_LUPA
from dynacache.server.settings import option_types
from dynacache.server.variables import unknown_variables

_WHITESPACE: Final = (
    "a cluster secret begins or ends with a newline or other whitespace, which counts as part of it; nodes and clients"
    " that read the same text from a file drop that whitespace, and are refused"
)


def startup_warnings(config: Config, environment: Mapping[str, str]) -> list[Note]:
    """Return warnings about settings that work, but probably not as the operator meant."""
    notes = unknown_variables(environment, option_types())
    secrets = (config.network.secret or "", *config.network.accepted_secrets)
    if any(secret != secret.strip() for secret in secrets):  # stripping it would split a cluster during an upgrade
        notes.append(Note("secret.whitespace", {"text": _WHITESPACE}, "warning"))
    if text := slow_build_warning():
        notes.append(Note("node.slow_build", {"text": text}, "warning"))
    if find_spec("lupa") is None:
        notes.append(Note("node.no_scripts", {"text": NEEDS_LUPA}, "warning"))
    return notes
