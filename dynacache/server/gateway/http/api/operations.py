"""Makes an `Endpoint` from a function, the fields of its arguments and the schema of its response."""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, TypeVar, cast

import attrs
import trio

from dynacache.client.calls import Call, chunks
from dynacache.client.requests import Requests
from dynacache.client.retries import attempt_deadline_s, settle_all
from dynacache.common.datatypes.listings import Listing
from dynacache.common.encoding.values import is_too_large
from dynacache.common.entropy import draw_random, monotonic_now, wall_ms_now
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.busy import is_busy, is_removal
from dynacache.common.wire.deadlines import without_margin_ms
from dynacache.common.wire.limits import Limit, is_size_refusal, key_too_long, value_remedy
from dynacache.common.wire.messages import ERROR, RESULT, USER_KEY_LIMIT_BYTES, VALUE_LIMIT_BYTES
from dynacache.common.wire.positions import ERROR_CODE_AT
from dynacache.common.wire.requests import RESULT_AT
from dynacache.core.security.rules import NO_KEYS, READ, Rule
from dynacache.errors import DynacacheError, InvalidRequest, error_from_code
from dynacache.server.gateway.http.api.arguments import COMMON, ENCODING, Field, key_in_url, read_arguments
from dynacache.server.gateway.http.api.conditions import CONDITIONS, check_conditions
from dynacache.server.gateway.http.api.rendering import InParts, with_value
from dynacache.server.gateway.http.api.skimming import SKIM_LIMIT_BYTES, ShortMembers
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.messages import JSON, Request, Response, json_response
from dynacache.server.gateway.http.problems import Problem
from dynacache.server.gateway.http.steps import Skim, Steps

PREFIX: Final = "/api/v1/cache"
_KEY_ARGUMENTS: Final = ("key", "keys", "channel")
_SKIM_TURN_BYTES: Final = 64 * 1024
_RANDOM: Final = draw_random()
T = TypeVar("T")


@attrs.define(eq=False)
class Invocation:
    """A parsed request. It carries calls, as a client does."""

    gateway: Gateway
    request: Request
    requests: Requests
    """Builds the calls of the request's namespace."""
    arguments: dict[str, Any]
    """The route's own arguments that were given."""
    options: dict[str, Any]
    """The ``level`` and ``timeout``, as the client takes them."""
    is_extended: bool

    def run(self, calls: Sequence[Call[Any]]) -> Steps[None]:
        """Run calls until each has a reply or an error. Raises if the credential does not allow them all."""
        gateway = self.gateway
        policy = self.gateway.root.config.policy
        now_s = monotonic_now()
        for call in calls:
            if gateway.token is not None:
                gateway.server.access.check(gateway.token, call.message, gateway.address)
            call.deadline_s = now_s + (call.timeout_s or self.requests.options.timeout_s)
        for batch in (calls,) if len(calls) == 1 else chunks(calls):
            for call in batch:
                if call.timeout_position:
                    attempt_s = attempt_deadline_s(call, policy, now_s) - now_s
                    wait_ms = max(1, round(attempt_s * 1000))
                    call.message[call.timeout_position] = wait_ms if call.repeatable else without_margin_ms(wait_ms)
            yield list(batch)
            yield from self.retry(batch)

    def retry(self, calls: Sequence[Call[Any]]) -> Steps[None]:
        """Leave what the local node has failed to the client, which can wait and ask other nodes.

        A single write that was refused as busy is left to its HTTP client, because a retry here would add to the load.
        """
        if len(calls) == 1 and is_busy(calls[0].reply) and not is_removal(calls[0].message):
            calls[0].once = True
        if any(call.reply is None or call.reply[0] == ERROR for call in calls):
            again, delay_s = settle_all(calls, self.gateway.root.config.policy, monotonic_now(), _RANDOM)
            if (meter := self.gateway.server.loop.meter) is not None:
                repeated = set(again)
                for call in calls:
                    if call.reply is not None and call.failed and call not in repeated:
                        error = error_from_code(call.reply[ERROR_CODE_AT], "")
                        meter.count_failure(self.requests.namespace, type(error).__name__)
            if again:
                yield self._run_elsewhere(again, delay_s)

    async def _run_elsewhere(self, calls: Sequence[Call[Any]], delay_s: float) -> None:
        await trio.sleep(delay_s)
        for call in calls:
            call.timeout_s = max(call.deadline_s - monotonic_now(), 0.001)
        await self.gateway.root.run(calls)

    def execute(self, call: Call[T]) -> Steps[T]:
        """Run one call and return its result, which is `InParts` if it is long."""
        yield from self.run((call,))
        if call.reply is not None and call.reply[0] == RESULT and type(call.reply[RESULT_AT]) is Listing:
            return cast(T, InParts(call.reply[RESULT_AT], lambda part: call.decode([RESULT, 0, part], call.default, 0)))
        return call.result(wall_ms_now())


@lru_cache(256)
def _requests(base: Requests, name: str, compression: str | None, is_strong: bool) -> Requests:
    compressions = {name: compression} if compression else {}
    return attrs.evolve(base, namespace=name, compressions=compressions, strong=(name,) if is_strong else ())


def remove_key(call: Invocation) -> Steps[object]:
    """Delete the key that a request names."""
    return call.execute(call.requests.delete(call.arguments["key"], **call.options))


def success(headers: Mapping[str, str] | None = None, /, **members: object) -> Response:
    """Return the response to a write."""
    return json_response({"status": "success", **members}, headers=headers)


def success_with(name: str, value: Any, **members: object) -> Steps[Response]:
    """Return a response that carries a value."""
    return Response([*(yield from with_value({"status": "success"}, name, value, members)), b"\n"], JSON)


def object_schema(required: Mapping[str, Any], **optional: Any) -> dict[str, Any]:
    """Return the schema of an object with exactly these members."""
    properties = {**required, **optional}
    return {"type": "object", "required": list(required), "properties": properties, "additionalProperties": False}


def json_content(schema: Mapping[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI description of a JSON body."""
    return {"application/json": {"schema": schema}}


def success_schema(**required: Any) -> dict[str, Any]:
    """Return the schema of `success` with these members."""
    return object_schema({"status": {"const": "success"}, **required}, encoding=ENCODING.schema)


def endpoint(
    method: str,
    path: str,
    summary: str,
    perform: Callable[[Invocation], Response | Steps[Response]],
    required: Mapping[str, Field],
    optional: Mapping[str, Field],
    response: Mapping[str, Any],
    *,
    is_read: bool = False,
    is_conditional: bool = False,
    prefix: str = PREFIX,
    removal: Callable[[Invocation], Steps[object]] | None = None,
) -> Endpoint:
    """Return a route under a prefix. Only a POST has arguments in its body.

    ``is_conditional``: ``perform`` evaluates the conditional headers, which other routes refuse.
    ``removal`` removes what the route overwrites, after a value has been refused for its size.
    """
    fields = {**required, **optional, **COMMON}
    if any(field.holds_values for field in fields.values()):
        fields["encoding"] = ENCODING

    eviction = None if removal is None else _Eviction(fields, removal)

    def handle(gateway: Gateway, request: Request) -> Steps[Response]:
        check_conditions(request.headers, is_conditional=is_conditional)
        try:
            result = perform((yield from _invocation(gateway, request, fields, required)))
            return result if isinstance(result, Response) else (yield from result)
        except InvalidRequest as error:
            if eviction is not None and (is_too_large(error) or is_size_refusal(str(error))):
                yield from eviction.run(gateway, request)
            if not is_too_large(error):
                raise
            gateway.count_refusal(Limit.VALUE_TOO_LARGE, key_in_url(request))
            raise InvalidRequest(f"{error}; {value_remedy(VALUE_LIMIT_BYTES)}") from None

    operation: dict[str, Any] = {
        "summary": summary,
        "parameters": [],
        "responses": {"200": {"description": "Success.", "content": json_content(response)}},
    }
    if method == "POST":
        schema = object_schema({}, **{name: field.schema for name, field in fields.items()})
        operation["requestBody"] = {"required": True, "content": json_content({**schema, "required": list(required)})}
    else:
        operation["parameters"] = [
            {
                "name": name,
                "in": "path" if f"{{{name}:" in path else "query",
                "required": name in required,
                "schema": _as_text(field.schema),
            }
            for name, field in fields.items()
        ]
    if is_conditional:
        operation["parameters"] += [{"name": name, "in": "header", "schema": {"type": "string"}} for name in CONDITIONS]
    evict = None if eviction is None else eviction.run_without_body
    return Endpoint(method, prefix + path, handle, operation, is_read=is_read, rule=Rule(READ, NO_KEYS), evict=evict)


def _invocation(
    gateway: Gateway, request: Request, fields: Mapping[str, Field], required: Collection[str]
) -> Steps[Invocation]:
    """Parse a request. Raises InvalidRequest."""
    arguments = yield from read_arguments(request, fields, required)
    name = arguments.pop("namespace", "")
    _check_key_lengths(gateway, name, arguments)
    settings = gateway.node.namespaces.named(name)
    requests = _requests(gateway.root.requests, name, settings.compression, settings.is_strong)
    options = {"level": arguments.pop("consistency_level", None), "timeout": arguments.pop("timeout", None)}
    is_extended = bool(arguments.pop("encoding", None))
    return Invocation(gateway, request, requests, arguments, options, is_extended)


@attrs.frozen
class _Eviction:
    """Evicts what a write was to replace, because that is outdated, unless the write has a condition or a context."""

    fields: Mapping[str, Field]
    removal: Callable[[Invocation], Steps[object]]

    def run_without_body(self, gateway: Gateway, request: Request) -> Steps[None]:
        """Follow the refusal of a body that was too large to read. That of a POST names the key."""
        if request.method == b"POST" and _is_unconditional(request):
            arguments = yield from _short_arguments(request)
            if arguments is None:
                return
            request.body = bytearray(arguments)
        yield from self.run(gateway, request)

    def run(self, gateway: Gateway, request: Request) -> Steps[None]:
        """Follow the refusal of a value."""
        if gateway.server.node is None or not _is_unconditional(request):
            return
        with suppress(DynacacheError, Problem):
            call = yield from _invocation(gateway, request, self.fields, ("key",))
            if "context" not in call.arguments and gateway.node.namespace_admin.evicts(call.requests.namespace):
                yield from self.removal(call)


def _is_unconditional(request: Request) -> bool:
    return request.headers.keys().isdisjoint(map(str.lower, CONDITIONS))


def _short_arguments(request: Request) -> Steps[bytes | None]:
    """Return the JSON body of a request without its long members, or None if it does not arrive whole."""
    members = ShortMembers()
    body, request.body = request.body, bytearray()
    for at in range(0, len(body), _SKIM_TURN_BYTES):
        members.take(bytes(body[at : at + _SKIM_TURN_BYTES]))
        yield None
    if not request.is_complete and request.length <= SKIM_LIMIT_BYTES:
        yield Skim(members.take)
    return members.document()


def _check_key_lengths(gateway: Gateway, namespace: str, arguments: Mapping[str, Any]) -> None:
    """Refuse and report a key or channel that is too long. The client library would only refuse it."""
    for name in _KEY_ARGUMENTS:
        given = arguments.get(name, ())
        for key in (given,) if isinstance(given, bytes) else given:
            if len(key) > USER_KEY_LIMIT_BYTES:
                error = key_too_long(qualify(namespace, key))
                gateway.count_refusal(error.limit, error.key)
                raise InvalidRequest(str(error))


def _as_text(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    """A URL has percent-encoding instead of ``$bytes``, the second alternative."""
    if "items" in schema:
        return {**schema, "items": _as_text(schema["items"])}
    text: Mapping[str, Any] = schema.get("anyOf", [schema])[0]
    return text
