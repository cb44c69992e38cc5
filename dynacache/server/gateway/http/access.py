"""Who may use the routes that are not public.

With a secret, a request must send it or a token. Browsers never add one by themselves, so other origins gain nothing.

Without one the node listens on loopback, where a web page in a local browser can still reach it: directly, or by
pointing its own host name at 127.0.0.1 (DNS rebinding). The headers that browsers add give both away.
"""

import ipaddress
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import attrs

from dynacache.common.parsing import format_address
from dynacache.errors import AuthenticationFailed
from dynacache.server.access import secret_grant
from dynacache.server.connections import Connection
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.problems import Problem

_CHALLENGE: Final = {"www-authenticate": 'Bearer realm="dynacache"'}


def check_access(
    gateway: Gateway, endpoint: Endpoint, headers: Mapping[str, str], hosts: list[str], connection: Connection
) -> Gateway:
    """Return the gateway as the request's credential may use it. Raises a Problem, PermissionDenied or NotReady.

    ``hosts`` has the ``Host`` header, and then the host of an absolute target.
    """
    access = gateway.server.access
    session = connection.tls
    if distrust := access.withdrawal(None, session):
        raise withdrawn(distrust)
    if not gateway.secrets:
        _check_origin(headers, hosts)
        return gateway
    address = format_address(*connection.address)
    scheme, _, credential = headers.get("authorization", "").partition(" ")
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
    return attrs.evolve(
        gateway, token=None if grant.is_root else grant, address=address, check_credential=check_credential
    )


def check_access_again(gateway: Gateway) -> None:
    """Raise a Problem if a request's credential has been withdrawn since `check_access`."""
    try:
        gateway.check_credential()
    except AuthenticationFailed as error:
        raise withdrawn(error) from None


def withdrawn(error: AuthenticationFailed) -> Problem:
    """Return the problem for a credential that was good earlier."""
    return Problem(401, "AuthenticationFailed", str(error), headers={**_CHALLENGE, "connection": "close"})


def _secrets(gateway: Gateway) -> list[str]:
    """A header cannot carry the spaces around a secret."""
    return [secret.strip() for secret in gateway.secrets if secret.strip()]


def _check_origin(headers: Mapping[str, str], hosts: list[str]) -> None:
    for host in map(str.lower, hosts):
        if not _cannot_be_rebound(host):
            detail = f"Host: got {host!r:.80}, but a node without a secret answers only to localhost and IP addresses"
            raise Problem(403, "Forbidden", detail)
    is_same_origin = headers.get("origin", f"http://{host}").lower() == f"http://{host}"
    if not is_same_origin or headers.get("sec-fetch-site", "none") not in ("none", "same-origin"):
        raise Problem(403, "Forbidden", "requests from web pages of another origin are not allowed")


@lru_cache(16)
def _cannot_be_rebound(host: str) -> bool:
    name = re.sub(r":\d*$", "", host)
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return name == "localhost"
    return True
