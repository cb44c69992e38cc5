"""Every message kind, report, command, route and Redis command, with every kind of insufficient credential.

The operations come from the node's own tables, so a new one is tried without being listed here. It fails if it has no
rule, or if a token for other keys may use it and it is not named in `KEYLESS`.
"""

import contextlib
import http.client
import json
import re
import socket
import ssl
import urllib.parse

import pytest

from dynacache.common.wire import messages as m
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.credentials import token_id, verifier_of
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.requests import REQUESTS
from dynacache.core.redis import table as redis_table
from dynacache.core.security.rules import COMMANDS, KINDS, REPORTS
from dynacache.errors import AuthenticationFailed, PermissionDenied
from dynacache.server.gateway.http.routes import ENDPOINTS
from dynacache.server.gateway.resp.service import RespService  # noqa: F401  # importing it fills the table
from tests.processes.nodes import HOST

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("secured"), pytest.mark.timeout(300)]

KEY = "mine:key"
ROLES = ("read", "write", "admin")
KEYLESS = {
    *("PING", "TRACK", "SCRIPT", "GET /metrics", "GET /api/v1/cache/stats", "GET /openapi.json"),
    *(f"report {topic}" for topic in ("alerts", "change", "handoff", "hints", "node", "ready", "repair")),
    *(f"report {topic}" for topic in ("backup", "statistics", "status", "strong", "table")),
}
"""What reveals and changes no key."""
READS = {"GET", "GET_HITS", "SCAN", "SUBSCRIBE", "LISTEN", "EVENTS", "UNSUBSCRIBE", "PING", "TRACK", "LEASE"}
READS |= {"SCRIPT", "TRANSACT"}
"""The kinds that the read role may send."""
PUBLIC = re.compile(r"/|/healthz|/readyz|/dashboard/[\w.]+")
SUBSCRIPTION = 4711
FIELDS = {
    "BATCH": [[[m.DELETE, KEY.encode()]]],
    "CALL": [KEY.encode(), 16, [[b"field", b"value"]]],
    "EVENTS": [SUBSCRIPTION, 0],
    "GET_HITS": [[KEY.encode()]],
    "INVALIDATE": [112, b"", KEY.encode() + b"*"],
    "LISTEN": [SUBSCRIPTION + 1, b"", [KEY.encode()], []],
    "SCAN": [b"", KEY.encode()],
    "TRANSACT": [[KEY.encode()], "resp", None],
    "UNSUBSCRIBE": [SUBSCRIPTION],
    "WRITE_MANY": [[KEY.encode()], None, 0, 0, 0, b"id"],
}
"""What follows the request id, where that is not the key."""


@pytest.fixture(scope="module")
def tokens(secured):
    made = {role: secured.token(role) for role in ROLES}
    made["other prefix"] = secured.token("admin", prefixes=["other:"], namespaces=["", "other"])
    made["other namespace"] = secured.token("admin", namespaces=["other"])
    made["revoked"] = secured.token("admin")
    secured.revoke(made["revoked"])
    return made


def operations(admin):
    """Return each operation's message and rule, by name."""
    found = {}
    for kind, row in REQUESTS.items():
        if kind not in (m.REPORT, m.COMMAND):
            found[row.name.upper()] = [kind, 1, *FIELDS.get(row.name.upper(), [KEY.encode()])], KINDS.get(kind)
    for topic in admin.ask(m.REPORT, 1, "?")[3].partition("one of ")[2].split(", "):
        argument = {"invalidations": [[b""], None], "sizes": [KEY.encode()]}.get(topic, KEY.encode())
        found[f"report {topic}"] = [m.REPORT, 1, topic, argument], REPORTS.get(topic)
    for name in admin.ask(m.COMMAND, 1, "?")[3].partition("one of ")[2].split(", "):
        # The unknown argument keeps an allowed command from running.
        found[f"command {name}"] = [m.COMMAND, 1, name, {"name": "", "?": 0}], COMMANDS.get(name)
    assert {"SET", "report hot", "command leave"} <= found.keys()
    return found


def error_of(caller, message):
    reply = caller.ask(*message)
    return reply[2] if reply[0] == m.ERROR else None


def test_every_message_needs_the_role_and_the_keys(secured, tokens):
    with contextlib.ExitStack() as stack:
        admin = stack.enter_context(secured.caller(secured.secret))
        callers = {name: stack.enter_context(secured.caller(t)) for name, t in tokens.items() if name != "revoked"}
        for name, (message, rule) in operations(admin).items():
            assert rule is not None, f"{name} has no rule in dynacache/core/security/rules.py"
            least = "read" if name in READS else "admin" if message[0] == m.COMMAND else rule.role.name.lower()
            assert least != "read" or name in READS or message[0] == m.REPORT, name
            expected = {role: ROLES.index(role) < ROLES.index(least) for role in ROLES}
            expected |= dict.fromkeys(("other prefix", "other namespace"), name not in KEYLESS)
            for who, is_denied in expected.items():
                assert admin.ask(m.SUBSCRIBE, 1, KEY.encode(), 15, SUBSCRIPTION)[0] == m.SUBSCRIBED
                own_id = [token_id(verifier_of(tokens[who]))] if name == "TRANSACT" else []
                assert (error_of(callers[who], message + own_id) == PermissionDenied.code) == is_denied, (name, who)


def test_a_token_cannot_send_any_other_kind(secured, tokens):
    with secured.caller(tokens["admin"]) as caller:
        for kind in set(range(256)) - REQUESTS.keys() - {m.STAMP}:
            assert error_of(caller, [kind, 1, KEY.encode()]) == PermissionDenied.code, kind


def test_no_message_is_served_without_a_credential(secured):
    context = ssl.create_default_context(cafile=secured.ca)
    with pytest.raises(AuthenticationFailed):
        secured.caller(None)
    with secured.caller(secured.secret) as admin:
        found = operations(admin)
    for name, (message, _) in found.items():
        with context.wrap_socket(socket.create_connection((HOST, secured.ports[0]), 30), server_hostname=HOST) as raw:
            raw.sendall(frame_of_messages([message]))
            assert [reply[:2] for reply in FrameReader().feed(raw.recv(65_536))] == [[m.ERROR, 0]], name


def test_no_message_is_served_after_a_revocation(secured, tokens):
    with pytest.raises(AuthenticationFailed, match="has been revoked"):
        secured.caller(tokens["revoked"])
    token = secured.token("admin")
    with secured.caller(secured.secret) as admin, secured.caller(token) as caller:
        found = operations(admin)
        assert error_of(caller, [m.PING, 1]) is None
        secured.revoke(token)
        caller.send(*(message for message, _ in found.values()))
        replies = []
        with pytest.raises(EOFError):  # noqa: PT012
            while True:
                replies.append(caller.reply())
    assert {(reply[0], reply[2]) for reply in replies} == {(m.ERROR, AuthenticationFailed.code)}


def example(name, schema):
    kind = schema.get("type")
    if name in ("key", "channel", "keys"):
        return [KEY] if name == "keys" else KEY
    if name == "type":
        return schema["enum"][0]
    return [1] if kind == "array" else {"a": 1} if kind == "object" else 1


def request_of(endpoint):
    """Return the target and the body of a request with the route's required arguments."""
    operation = endpoint.operation or {}
    parameters = [each for each in operation.get("parameters", ()) if each["in"] == "query"]
    required = [each for each in parameters if each.get("required") or each["name"] == "channel"]
    query = urllib.parse.urlencode({each["name"]: example(each["name"], each["schema"]) for each in required})
    body = None
    if endpoint.method == "POST":
        schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema")
        body = {name: example(name, schema["properties"][name]) for name in schema["required"]} if schema else {}
        body = body or ({"pattern": f"{KEY}*"} if "invalidate" in endpoint.path else {"key": KEY, "value": 1})
    return f"{re.sub('{.*}', KEY, endpoint.path)}?{query}", None if body is None else json.dumps(body)


def test_every_route_needs_the_role_and_the_keys(secured, tokens):
    context = ssl.create_default_context(cafile=secured.ca)
    with contextlib.closing(http.client.HTTPSConnection(HOST, secured.http_port, timeout=30, context=context)) as web:

        def status(endpoint, token):
            web.request(endpoint.method, *request_of(endpoint), {"authorization": f"Bearer {token}"} if token else {})
            response = web.getresponse()
            if response.getheader("content-type", "").startswith("text/event-stream"):
                web.close()
            else:
                response.read()
            return response.status

        for endpoint in ENDPOINTS:
            name = f"{endpoint.method} {endpoint.path}"
            assert endpoint.public == bool(PUBLIC.fullmatch(endpoint.path)), name
            if endpoint.public:
                continue
            assert endpoint.rule is not None, f"{name} has no rule"
            assert (status(endpoint, None), status(endpoint, tokens["revoked"])) == (401, 401), name
            assert status(endpoint, tokens["admin"]) not in (401, 403), name
            assert (status(endpoint, tokens["read"]) == 403) == (endpoint.method != "GET" and not endpoint.is_read), (
                name
            )
            for who in ("other prefix", "other namespace"):
                assert (status(endpoint, tokens[who]) == 403) == (name not in KEYLESS), (name, who)


def redis_words(command):
    """Return a call with the fewest arguments: the key wherever one stands, and 1 elsewhere."""
    words = [*command.name.split("|"), *["1"] * (abs(command.arity) - command.words)]
    first, last, step = command.keys
    for position in range(first, last % len(words) + 1, step) if first else ():
        words[position] = KEY
    return words


def test_every_redis_command_on_keys_needs_the_role_and_the_keys(secured, tokens):
    context = ssl.create_default_context(cafile=secured.ca)

    def errors(credential, *calls):
        """Return the first word of each reply."""
        lines = [f"AUTH {credential}"] * bool(credential) + [" ".join(words) for words in calls]
        raw = socket.create_connection((HOST, secured.resp_port), 30)
        with context.wrap_socket(raw, server_hostname=HOST) as opened, opened.makefile("rb") as replies:
            opened.sendall("".join(f"{line}\r\n" for line in lines).encode())
            return [replies.readline().split()[0].decode() for _ in lines][bool(credential) :]

    commands = [each for each in redis_table.COMMANDS.values() if "no_auth" not in each.flags]
    for start in range(0, len(commands), 40):
        assert set(errors(None, *map(redis_words, commands[start : start + 40]))) <= {"-NOAUTH", "-EXECABORT"}
    on_keys = [each for each in commands if each.flags & {redis_table.READ, redis_table.WRITE}]
    replies = errors(tokens["other namespace"], *map(redis_words, on_keys))
    denied = {command.name for command, reply in zip(on_keys, replies, strict=True) if reply == "-NOPERM"}
    assert set(replies) == {"-NOPERM", "-ERR"}  # ERR: these arguments are not valid
    assert {"GET", "SET", "KEYS", "FLUSHALL", "SORT", "BLPOP"} <= denied
    assert errors(tokens["revoked"], ["GET", KEY]) == ["-NOAUTH"]
    assert errors(tokens["read"], ["SET", KEY, "1"]) == ["-NOPERM"]
    assert errors(tokens["other prefix"], ["SET", "other:key", "1"], ["SUBSCRIBE", KEY]) == ["+OK", "-NOPERM"]
