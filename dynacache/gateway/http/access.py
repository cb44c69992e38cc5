"""Who may use the routes that are not public.

With a secret, whoever sends it or a token. Browsers never add one on their own, so other origins gain nothing.

Without one the node listens on loopback, where a web page in a local browser can still reach it: directly, or by
pointing its own host name at 127.0.0.1 (DNS rebinding). The headers that browsers add give both away.
"""

import ipaddress
import re

import attrs
from starlette.datastructures import Headers
from starlette.requests import Request

from dynacache.errors import AuthenticationFailed
from dynacache.gateway.http.endpoints import Endpoint, Gateway
from dynacache.gateway.http.problems import Problem
from dynacache.gateway.security import restricted
from dynacache.parsing import format_address

__all__ = ["check_access"]


def check_access(gateway: Gateway, endpoint: Endpoint, request: Request) -> Gateway:
    """Return the gateway as the request's credential may use it. Raises a Problem, PermissionDenied or NotReady."""
    if not gateway.secrets:
        _check_origin(request.headers)
        return gateway
    access, address = gateway.server.access, format_address(*request.client) if request.client else "unknown"
    scheme, _, credential = request.headers.get("authorization", "").partition(" ")
    given = credential.strip(" ").encode("latin-1") if scheme.lower() == "bearer" else b""
    try:
        grant = access.authenticate(given, address, [secret.strip() for secret in gateway.secrets if secret.strip()])
    except AuthenticationFailed as error:
        detail = f"{error}; send a credential in the header Authorization: Bearer TOKEN"
        challenge = {"www-authenticate": 'Bearer realm="dynacache"'}
        raise Problem(401, "AuthenticationFailed", detail, headers=challenge) from None
    if grant.is_root:
        return gateway
    access.check_rule(grant, endpoint.rule, f"{endpoint.method} {endpoint.path}", address)
    return attrs.evolve(gateway, client=restricted(gateway.client, access, grant, address))


def _check_origin(headers: Headers) -> None:
    host = headers.get("host", "localhost").lower()
    if not _cannot_be_rebound(re.sub(r":\d*$", "", host)):
        detail = f"Host: got {host!r:.80}, but a node without a secret answers only to localhost and IP addresses"
        raise Problem(403, "Forbidden", detail)
    is_same_origin = headers.get("origin", f"http://{host}").lower() == f"http://{host}"
    if not is_same_origin or headers.get("sec-fetch-site", "none") not in ("none", "same-origin"):
        raise Problem(403, "Forbidden", "requests from web pages of another origin are not allowed")


def _cannot_be_rebound(name: str) -> bool:
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return name == "localhost"
    return True
