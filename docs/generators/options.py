"""The options of a node, in three groups: the main ones, those for tuning, and the rest."""

from collections.abc import Iterator
from functools import partial
from typing import Any, Literal, NamedTuple

import attrs

from docs.generators.text import field_docs, table
from dynacache.config import Config

_MAIN_SECTIONS = {"alerts", "cluster", "http", "observability", "persistence", "resp", "tls"}
_MAIN_OPTIONS = {
    "network": "name host port advertise_host zone weight secret secret_file accepted_secrets tokens_file "
    "idle_timeout_s client_limit stop_timeout_s stop_wait_s",
    "coordination": "read_timeout_ms write_timeout_ms max_clock_skew_ms default_read_level default_write_level",
    "storage": "limit_bytes eviction",
    "memory": "limit_bytes strong_share value_share",
    "transfer": "bytes_per_s",
}
"""With the sections above, what an operator may need to set."""
_TUNING_OPTIONS = {
    "network": "hello_timeout_s handshake_limit",
    "coordination": "longest_timeout_ms replica_timeout_ms pending_limit max_message_age_ms operation_id_limit "
    "fill_lifetime_ms tag_epochs_limit prefix_epochs_limit pattern_epochs_limit",
    "storage": "tombstone_share ghost_share gc_grace_min_ms gc_grace_max_ms",
    "memory": "hints_share buffers_share",
    "membership": "probe_period_s suspicion_minimum_factor",
    "hints": "target_limit_bytes target_limit_count limit_bytes lifetime_ms",
    "repair": "repair_bytes_per_s",
}
"""What another page or a message leads an operator to. Every other option is listed only with its default."""

_Group = Literal["main", "tuning", "other"]


class _Option(NamedTuple):
    section: str
    name: str
    default: str
    meaning: str


def _toml(default: Any) -> str:
    """Format the default of an option."""
    if default is None:
        return "Unset"
    if isinstance(default, bool):
        return f"`{str(default).lower()}`"
    if isinstance(default, int) and default >= 100_000:
        return f"`{default:_}`"
    return f"`{list(default) if isinstance(default, tuple) else default!r}`".replace("'", '"')


def _group_of(section: str, name: str) -> _Group:
    if section in _MAIN_SECTIONS or name in _MAIN_OPTIONS.get(section, "").split():
        return "main"
    return "tuning" if name in _TUNING_OPTIONS.get(section, "").split() else "other"


def _options_of(group: _Group) -> Iterator[_Option]:
    for section in attrs.fields(attrs.resolve_types(Config)):
        docs = field_docs(section.type)
        for field in attrs.fields(section.type):
            if field.init and _group_of(section.name, field.name) == group:
                yield _Option(section.name, f"`{section.name}.{field.name}`", _toml(field.default), docs[field.name])


def described_options(group: _Group) -> Iterator[str]:
    """Yield a heading and a table for each section that has options in a group."""
    sections: dict[str, list[list[str]]] = {}
    for option in _options_of(group):
        sections.setdefault(option.section, []).append([option.name, option.default, option.meaning])
    for section, rows in sections.items():
        yield f"### {section}"
        yield from table(["Option", "Default", "Meaning"], rows)


def other_options() -> Iterator[str]:
    """Yield the defaults of the options that are not described."""
    yield from table(["Option", "Default"], [[option.name, option.default] for option in _options_of("other")])


LISTS = {
    "options": partial(described_options, "main"),
    "tuning": partial(described_options, "tuning"),
    "other-options": other_options,
}
