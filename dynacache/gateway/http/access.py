"""Who may use the routes that are not public.

With a secret, whoever sends it. Browsers never add a bearer token on their own, so other origins gain nothing.

Without one the node listens on loopback, where a web page in a local browser can still reach it: directly, or by
pointing its own host name at 127.0.0.1 (DNS rebinding). The headers that browsers add give both away.
"""

import hmac
import ipaddress
import re

from starlette.datastructures import Headers

from dynacache.gateway.http.problems import Problem

__all__ = ["check_access"]


def check_access(headers: Headers, secret: str) -> None:
    """Raise a Problem unless the request is allowed."""
    if secret:
        _check_token(headers.get("authorization", ""), secret)
    else:
        _check_origin(headers)


def _check_token(authorization: str, secret: str) -> None:
    scheme, _, token = authorization.partition(" ")
    expected = secret.strip().encode(errors="surrogateescape")
    if scheme.lower() != "bearer" or not hmac.compare_digest(token.strip(" ").encode("latin-1"), expected):
        detail = "wrong or missing secret; send it in the header Authorization: Bearer SECRET"
        raise Problem(401, "AuthenticationFailed", detail, headers={"www-authenticate": 'Bearer realm="dynacache"'})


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
