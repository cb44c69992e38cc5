"""The namespace settings that each node held, and for how long. A process starts with none."""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs
import msgpack

from dynacache.core.metadata.namespaces import SETTINGS_KIND

from ..recording.evidence import CatalogueEvent, Evidence
from .conditions import EXITS

_NEVER = float("inf")


@attrs.frozen
class Span:
    """A node held these settings, which are a map of what differs from the defaults."""

    node_id: str
    settings: Mapping[str, Any]
    begin: int
    """A sequence number, like ``end``."""
    end: float
    begin_s: float
    end_s: float


def settings_of(evidence: Evidence) -> dict[bytes, list[Span]]:
    """Return the spans of each namespace for which anything was ever set."""
    ends = {(event.node_id, event.incarnation): event for event in evidence.machines if event.kind in EXITS}
    held: dict[tuple[bytes, str, int], CatalogueEvent] = {}
    spans: dict[bytes, list[Span]] = {}

    def close(event: CatalogueEvent, end: float, end_s: float) -> None:
        end, end_s = min((end, end_s), event.discarded or (end, end_s))
        settings = msgpack.unpackb(event.value) if event.value else {}
        span = Span(event.node_id, settings, event.sequence, end, event.at_s, end_s)
        spans.setdefault(event.name[len(SETTINGS_KIND) :], []).append(span)

    for event in evidence.catalogue:
        if event.name.startswith(SETTINGS_KIND):
            holder = (event.name, event.node_id, event.incarnation)
            if holder in held:
                close(held[holder], event.sequence, event.at_s)
            held[holder] = event
    for (_, node_id, incarnation), event in held.items():
        ended = ends.get((node_id, incarnation))
        close(event, *((_NEVER, _NEVER) if ended is None else (ended.sequence, ended.at_s)))
    return spans


def held_between(spans: Sequence[Span], node_id: str, begin_s: float, end_s: float) -> list[Mapping[str, Any]]:
    """Return all settings that a node held in an interval, including the defaults if it held none for a while."""
    own = sorted((span for span in spans if span.node_id == node_id), key=lambda span: span.begin)
    found: list[Mapping[str, Any]] = []
    known_s = begin_s
    for span in own:
        if span.begin_s <= end_s and span.end_s >= begin_s:
            found.append(span.settings)
            if span.begin_s <= known_s:
                known_s = max(known_s, span.end_s)
    return found if known_s >= end_s and found else [*found, {}]
