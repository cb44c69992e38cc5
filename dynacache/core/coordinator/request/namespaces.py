"""Applies a namespace's settings to a request: its default level and TTL, and the layout of its keys.

Between nodes, a key also carries its namespace's *layout*: the replication factor, and whether it is colocated. A key's
partition then follows from its bytes alone.

``hops`` counts how often a request has been forwarded. It is 0 for a request that comes straight from a client, whose
key must not have a layout yet.
"""

from typing import Final

import attrs

from dynacache.common.namespaces.names import with_factor
from dynacache.common.namespaces.settings import DEFAULTS, NamespaceSettings
from dynacache.common.placement.partitions import factor_in, fingerprint, layout_in, partition_of_key
from dynacache.common.wire.dates import DATE_BASE_MS
from dynacache.common.wire.limits import too_large
from dynacache.common.wire.messages import CALL, SET
from dynacache.common.wire.metadata import ABSENT_VERSION
from dynacache.common.wire.requests import KEY_AT, only_reads, positions
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.request.parse import NO_SIBLINGS, NOTHING_SLIDES, Request, parse
from dynacache.core.events import Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.versioning.records.context import make_context
from dynacache.core.versioning.records.packed import SLIDING
from dynacache.errors import InvalidRequest, LevelNotAvailable, NotReady

NO_FORWARDING: Final = 1 << 16
"""A hop count above every limit. It keeps a client's request from being forwarded."""

_WITH_TTL: Final = frozenset(positions("ttl_ms"))


@attrs.frozen
class RequestParser:
    """Parses requests on one key outside strong namespaces. Its methods raise ``DynacacheError``."""

    turn: Turn
    cluster: ClusterView
    settings: CoordinationConfig
    namespaces: Namespaces

    def namespace_of(self, message: Message) -> NamespaceSettings:
        """Return the settings for the key of an unchecked request."""
        key = message[KEY_AT] if len(message) > KEY_AT else None
        return self.namespaces.of(key) if type(key) is bytes and key else DEFAULTS

    def parse(self, message: Message, hops: int) -> Request:
        """Return a checked request, with its namespace's layout and defaults."""
        return self.parse_in(self.namespace_of(message), message, hops, is_read=only_reads(message))

    def parse_in(self, namespace: NamespaceSettings, message: Message, hops: int, *, is_read: bool) -> Request:
        """Like `parse`, for a caller that already knows the namespace and whether the request only reads."""
        if namespace.layout:
            kind, rid, key, *options = message
            message = (kind, rid, self.with_layout(key, namespace, hops), *options)
        settings = self.settings
        if is_read:
            level = namespace.read_level or settings.default_read_level
            timeout_ms = settings.read_timeout_ms
        else:
            level = namespace.write_level or settings.default_write_level
            timeout_ms = settings.write_timeout_ms
        request = parse(message, level, timeout_ms, settings.longest_timeout_ms)
        if len(request.payload) > self.turn.value_limit_bytes:
            raise too_large("the value", len(request.payload), self.turn.value_limit_bytes, request.key)
        if request.context is not None:
            self._prepare_context(request, namespace)
        if 1 < hops < NO_FORWARDING:
            request.is_relayed = True
        _apply_ttl_settings(request, namespace)
        return request

    def _prepare_context(self, request: Request, namespace: NamespaceSettings) -> None:
        """Expand the version of an absent key, and refuse a write with a context where its siblings would be lost."""
        if request.context == ABSENT_VERSION:
            request.context = make_context(None, fingerprint(request.key), found=False)
        if not request.keeps_siblings:
            return
        if namespace.keeps_newest:
            raise LevelNotAvailable(f"context: a last-write-wins namespace {NO_SIBLINGS}")

    def with_layout(self, key: bytes, namespace: NamespaceSettings, hops: int) -> bytes:
        """Put the namespace's layout into a key, unless a forwarding peer has done so."""
        if not layout_in(key):
            key = with_factor(key, namespace.layout)
        elif not hops:
            raise InvalidRequest(f"key: got {key!r:.80}, expected the name of a namespace without a replication factor")
        if not self.cluster.routes.placement.has(partition_of_key(key, self.cluster.partition_shift)):
            raise NotReady(f"key: no partitions of replication factor {factor_in(key)} are known here yet")
        return key


def _apply_ttl_settings(request: Request, namespace: NamespaceSettings) -> None:
    """Give a new request its namespace's default, maximum and sliding TTL.

    A ``ttl_ms`` of ``DATE_BASE_MS`` or more is an expiry date. The maximum is enforced on it when the write is applied.
    """
    if request.operation == CALL:  # a collection operation, which may create its key
        request.first_ttl_ms = namespace.lifetime_ms(request.ttl_ms)
        if request.first_ttl_ms:
            request.payload_flags = SLIDING if namespace.sliding else 0
        return
    asks_to_slide = request.payload_flags & SLIDING
    if request.ttl_ms < 0 or (namespace.touches_writes and request.operation in _WITH_TTL):
        if request.ttl_ms < DATE_BASE_MS:
            request.ttl_ms = namespace.lifetime_ms(request.ttl_ms)
        if namespace.sliding and request.operation == SET:
            request.payload_flags |= SLIDING
    if asks_to_slide and not request.ttl_ms:
        raise InvalidRequest(NOTHING_SLIDES)
