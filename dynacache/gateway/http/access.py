"""Who may use the routes that are not public.

With a secret, whoever sends it or a token. Browsers never add one on their own, so other origins gain nothing.

Without one the node listens on loopback, where a web page in a local browser can still reach it: directly, or by
pointing its own host name at 127.0.0.1 (DNS rebinding). The headers that browsers add give both away.
"""

import ipaddress
import re
from typing import Final

import attrs
from starlette.datastructures import Headers
from starlette.requests import Request

from dynacache.errors import AuthenticationFailed
from dynacache.gateway.http.endpoints import Endpoint, Gateway
from dynacache.gateway.http.problems import Problem
from dynacache.gateway.security import restricted
from dynacache.parsing import format_address
from dynacache.server.access import secret_grant

TLS_SESSION: Final = "tls_session"
"""In a connection's state: its `TlsSession`, if it has one."""
_CHALLENGE: Final = {"www-authenticate": 'Bearer realm="dynacache"'}


def check_access(gateway: Gateway, endpoint: Endpoint, request: Request) -> Gateway:
    """Return the gateway as the request's credential may use it. Raises a Problem, PermissionDenied or NotReady."""
    access, session = gateway.server.access, request.scope.get("state", {}).get(TLS_SESSION)
    if distrust := access.withdrawal(None, session):
        raise _withdrawn(distrust)
    if not gateway.secrets:
        _check_origin(request.headers)
        return gateway
    address = format_address(*request.client) if request.client else "unknown"
    scheme, _, credential = request.headers.get("authorization", "").partition(" ")
    given = credential.strip(" ").encode("latin-1") if scheme.lower() == "bearer" else b""
    try:
        grant = access.authenticate(given, address, _secrets(gateway))
    except AuthenticationFailed as error:
        detail = f"{error}; send a credential in the header Authorization: Bearer TOKEN"
        raise Problem(401, "AuthenticationFailed", detail, headers=_CHALLENGE) from None
    accepted = gateway.secrets

    def check_credential() -> None:
        if grant.is_root and gateway.secrets != accepted and grant not in map(secret_grant, _secrets(gateway)):
            raise access.revocation(grant)
        if withdrawal := access.withdrawal(None if grant.is_root else grant, session):
            raise withdrawal

    access.check_rule(grant, endpoint.rule, f"{endpoint.method} {endpoint.path}", address)
    client = restricted(gateway.client, access, grant, address)
    return attrs.evolve(gateway, client=client, check_credential=check_credential)


def check_access_again(gateway: Gateway) -> None:
    """Raise a Problem if a request's credential has been withdrawn since `check_access`."""
    try:
        gateway.check_credential()
    except AuthenticationFailed as error:
        raise _withdrawn(error) from None


def _withdrawn(error: AuthenticationFailed) -> Problem:
    return Problem(401, "AuthenticationFailed", str(error), headers={**_CHALLENGE, "connection": "close"})


def _secrets(gateway: Gateway) -> list[str]:
    """A header cannot carry the spaces around a secret."""
    return [secret.strip() for secret in gateway.secrets if secret.strip()]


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
