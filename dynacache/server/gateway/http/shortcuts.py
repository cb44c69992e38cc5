"""Serves the usual get and set without routing, checks or generators.

Requests have the same *shape* if they differ only in key, value, TTL and tags. The first of a shape takes the general
path, which then teaches its native request to this table. Later ones copy that request, and usual replies are written
from templates. Whatever is unusual goes back to the general path, so nothing here reports an error.

The compiled read (``compiled.read``) looks up the shapes of gets in the same table.
"""

import re
import time
from binascii import b2a_base64
from collections.abc import Callable, Generator
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from msgpack import unpackb

from dynacache.client.options import ttl_ms_of
from dynacache.client.requests import Requests
from dynacache.client.tags import appendix
from dynacache.common.encoding.values import encode_key
from dynacache.common.wire.messages import DONE, MISS, PAYLOAD_MSGPACK, PAYLOAD_RAW, PAYLOAD_SLIDING, SET, VALUE
from dynacache.common.wire.metadata import (
    META_COLLECTION,
    META_CONTEXT,
    META_CREATED_MS,
    META_EXPIRE_MS,
    META_NODE_TIME_MS,
    META_TAGS,
    META_UPDATED_MS,
)
from dynacache.common.wire.positions import DONE_METADATA_AT, MISS_REASON_AT
from dynacache.common.wire.requests import KEY_AT, OPERATION_ID_AT, position
from dynacache.core.events import Message
from dynacache.core.security.grants import Grant
from dynacache.errors import DynacacheError
from dynacache.server.gateway.http.api.arguments import TAGS, TTL, query_arguments
from dynacache.server.gateway.http.api.values import CODEC, ENVELOPE_DEPTH, parse_json, value_of_body
from dynacache.server.gateway.http.messages import BINARY, JSON, Request, Response, json_bytes
from dynacache.server.gateway.http.parser import KEPT_HEADERS, SLICE_BYTES
from dynacache.server.gateway.http.problems import MEDIA_TYPE, Problem
from dynacache.server.server import Server
from dynacache.types import MissReason

SHAPES_LIMIT: Final = 512
_SHAPE_LIMIT_BYTES: Final = 2048
_KEY_TARGET: Final = re.compile(rb"(?:/api/v1)?/cache/(?!stats(?:\?|$))([!->@-~]+)(\?[!-~]*)?").fullmatch
_SET_TARGET: Final = re.compile(rb"(?:/api/v1)?/cache/?(\?[!-~]*)?").fullmatch
_OPERATION_ID: Final = OPERATION_ID_AT[SET]
_FLAGS_AT: Final = position(SET, "payload_flags")
_PAYLOAD_AT: Final = position(SET, "payload")
_TTL_AT: Final = position(SET, "ttl_ms")
_TAGS_AT: Final = position(SET, "tags")
_PERCENT: Final = ord("%")
_ENCODE: Final = CODEC.encode
_REASONS: Final = {int(reason): reason.name.lower().encode() for reason in MissReason}

FallBack = Callable[[Request, bytes, list[Any], Message, float], Generator[Any, Any, Response]]
"""Goes on in the general path, given the request, its key, its native request, the reply and when it was sent."""


def _template(status: int, media_type: str, **headers: str) -> bytes:
    """Return a response with gaps for the length, the headers' values, the date line and the body."""
    return Response([], media_type, status, {"content-length": "%d", **headers}).head() + b"%b\r\n%b"


_JSON: Final = _template(200, JSON, etag='"%b"')
_BYTES: Final = _template(200, BINARY, etag='"%b"')
_NOT_FOUND: Final = _template(404, MEDIA_TYPE)
_ENTRY: Final = b'{"key": %b, "value": %b, "ttl": %b, "last_updated": %b, "created_at": %b, "version": "%b"%b}\n'
_EXTENDED_BYTES: Final = b'{"$bytes": "%b"}, "encoding": "extended"'
_MISS: Final = json_bytes(Problem(404, "KeyNotFound", "the key has no value").document)[:-1]


@lru_cache(4096)
def _timestamp(seconds: int) -> bytes:
    return time.strftime('"%Y-%m-%dT%H:%M:%SZ"', time.gmtime(seconds)).encode()


class Shortcut:
    """How to serve one shape."""

    __slots__ = (
        "content_type",
        "fall_back",
        "head",
        "head_parts",
        "message",
        "requests",
        "settings",
        "token",
        "wants_bytes",
    )

    def __init__(
        self,
        requests: Requests,
        settings: object,
        message: list[Any],
        token: Grant | None,
        request: Request,
        wants_bytes: bool,
        fall_back: FallBack,
    ) -> None:
        self.requests = requests
        self.settings = settings
        self.message = message
        self.token = token
        self.content_type = request.headers.get("content-type", "")
        self.head = Request(request.method, b"", request.version, request.fields, -1, True)
        """Stands for the requests that the compiled loop has parsed, in case their replies need the general path."""
        self.head.is_complete = True
        self.wants_bytes = wants_bytes
        self.fall_back = fall_back
        self.head_parts = tuple(re.split(rb"%[db]", _BYTES if wants_bytes else _JSON)[:3])
        """What precedes the length, the version and the date line in the response to a hit."""


Started = tuple[Shortcut, bytes, list[Any]]
"""A shortcut, the key and the native request."""


class Shortcuts:
    """The shapes that one node has seen."""

    def __init__(self, server: Server) -> None:
        self.header_names = KEPT_HEADERS
        self.allows = server.access.allows
        self._server = server
        self._body_limit_bytes = server.config.http.body_limit_bytes
        self.by_shape: dict[object, Shortcut] = {}
        server.access.changed.append(self.by_shape.clear)

    def learn(
        self,
        request: Request,
        requests: Requests,
        message: list[Any],
        token: Grant | None,
        wants_bytes: bool,
        fall_back: FallBack,
    ) -> None:
        """Remember how a request with a shape was served. Its credential must still be good."""
        if len(repr(request.shape)) <= _SHAPE_LIMIT_BYTES:
            if len(self.by_shape) >= SHAPES_LIMIT:
                self.by_shape.clear()
            if message[0] == SET:
                message[_FLAGS_AT] &= PAYLOAD_SLIDING
                message[_PAYLOAD_AT] = b""
            settings = self._settings(requests)
            self.by_shape[request.shape] = Shortcut(requests, settings, message, token, request, wants_bytes, fall_back)

    def may_start(self, request: Request) -> bool:
        """Return whether a request whose body has yet to arrive may turn out to be a small set."""
        if not 0 < request.length <= min(SLICE_BYTES, self._body_limit_bytes) or b"expect:" in request.fields:
            return False
        if request.method == b"POST":
            return _SET_TARGET(request.target) is not None
        return request.method == b"PUT" and _KEY_TARGET(request.target) is not None

    def start(self, request: Request) -> Started | None:
        """Translate a complete request of a known shape. Give an unknown one its ``shape``."""
        try:
            started = self._start_set(request) if request.body else self._start_get(request)
            if started is None:
                return None
            shortcut, _, message = started
            return started if shortcut.token is None or self.allows(shortcut.token, message) else None
        except (AttributeError, DynacacheError, LookupError, Problem, TypeError, ValueError):
            return None

    def _start_get(self, request: Request) -> Started | None:
        if request.method != b"GET" or not (found := _KEY_TARGET(request.target)):
            return None
        key, query = found.groups()
        shortcut = self.by_shape.get(shape := (b"GET", query, request.fields, ""))
        if shortcut is None:
            request.shape = shape
            return None
        if _PERCENT in key:
            key = unquote_to_bytes(key)
        message = shortcut.message.copy()
        message[KEY_AT] = encode_key(key, shortcut.requests.head)
        return shortcut, key, message

    def _start_set(self, request: Request) -> Started | None:
        if len(request.body) > self._body_limit_bytes:
            return None
        is_post = request.method == b"POST"
        if is_post and (found := _SET_TARGET(request.target)):
            query = found[1]
            arguments = parse_json(request.body, ENVELOPE_DEPTH)
            key = arguments.pop("key").encode()
            value = arguments.pop("value")
        elif request.method == b"PUT" and (found := _KEY_TARGET(request.target)):
            query = None
            arguments = query_arguments(request)
            key = unquote_to_bytes(found[1])
        else:
            return None
        ttl = _take(arguments, "ttl")
        tags = _take(arguments, "tags")
        shortcut = self.by_shape.get(shape := (request.method, query, request.fields, repr(arguments)))
        if shortcut is None or shortcut.settings is not self._settings(shortcut.requests):
            request.shape = shape
            return None
        message = shortcut.message.copy()
        message[KEY_AT] = encode_key(key, shortcut.requests.head)
        flags, message[_PAYLOAD_AT] = _ENCODE(value if is_post else value_of_body(request.body, shortcut.content_type))
        message[_FLAGS_AT] |= flags
        message[_OPERATION_ID] = shortcut.requests.next_id()
        if ttl is not None:
            message[_TTL_AT] = ttl_ms_of(TTL.parse(ttl, "ttl"))
        if tags is not None:
            message[_TAGS_AT:] = appendix(TAGS.parse(tags, "tags"), None, conditional=False)
        return shortcut, key, message

    def _settings(self, requests: Requests) -> object:
        node = self._server.node
        return None if node is None else node.namespaces.by_name.get(requests.namespace)


def _take(arguments: dict[str, Any], name: str) -> Any:
    """Return an argument, and leave only the fact that it was given."""
    given = arguments.get(name)
    if given is not None:
        arguments[name] = ...
    return given


def _tags_field(tags: list[bytes]) -> bytes:
    """Raises ValueError for a tag that is not text."""
    return b', "tags": %b' % json_bytes([tag.decode() for tag in tags if tag])


def usual_response(started: Started, reply: Message, date: bytes) -> bytes | None:
    """Return the whole response to a usual reply, or None. It has status 404 for a miss, and otherwise 200."""
    shortcut, key, _ = started
    kind = reply[0]
    try:
        if kind == VALUE:
            _, _, flags, payload, metadata = reply
            if META_COLLECTION in metadata or len(payload) > SLICE_BYTES:  # a collection, or too long
                return None
            version = metadata[META_CONTEXT].hex().encode()
            if shortcut.wants_bytes:
                return _BYTES % (len(payload), version, date, payload) if flags == PAYLOAD_RAW else None
            if flags == PAYLOAD_MSGPACK:
                value = unpackb(payload)  # this and json_bytes refuse what is not plain JSON
                text = encode_basestring(value).encode() if type(value) is str else json_bytes(value)
            elif flags == PAYLOAD_RAW:
                text = _EXTENDED_BYTES % b2a_base64(payload, newline=False)
            else:
                return None
            expiry_ms = metadata[META_EXPIRE_MS]
            body = _ENTRY % (
                encode_basestring(key.decode()).encode(),
                text,
                b"%d" % max(1, (expiry_ms - metadata[META_NODE_TIME_MS] + 999) // 1000) if expiry_ms else b"null",
                _timestamp(metadata[META_UPDATED_MS] // 1000),
                _timestamp(metadata[META_CREATED_MS] // 1000),
                version,
                _tags_field(metadata[META_TAGS]) if META_TAGS in metadata else b"",
            )
            return _JSON % (len(body), version, date, body)
        if kind == DONE:
            metadata = reply[DONE_METADATA_AT]
            expiry = _timestamp(metadata[META_EXPIRE_MS] // 1000) if metadata[META_EXPIRE_MS] else b"null"
            body = b'{"status": "success", "expires_at": %b}\n' % expiry
            return _JSON % (len(body), metadata[META_CONTEXT].hex().encode(), date, body)
        if kind == MISS:
            body = b'%b, "key": %b, "reason": "%b"}\n' % (
                _MISS,
                json_bytes(key.decode()),
                _REASONS[reply[MISS_REASON_AT]],
            )
            return _NOT_FOUND % (len(body), date, body)
    except (LookupError, RecursionError, TypeError, ValueError):
        pass
    return None
