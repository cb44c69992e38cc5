"""Serves the dashboard's files. They hold no data, so they need no credential."""

from importlib.resources import files
from typing import Final

from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.messages import Request, Response

_MEDIA_TYPES: Final = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
_POLICY: Final = (
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'"
)
"""The last directive makes the browser refuse any attempt to parse a string as markup."""


def _serving(name: str, content: bytes, media_type: str) -> Endpoint:
    def handle(gateway: Gateway, request: Request) -> Response:
        return Response([content], media_type, headers={"content-security-policy": _POLICY})

    return Endpoint("GET", "/" if name == "index.html" else f"/dashboard/{name}", handle, public=True)


ENDPOINTS: Final = tuple(
    _serving(file.name, file.read_bytes(), media_type)
    for file in (files("dynacache.server.gateway.http.dashboard") / "static").iterdir()
    if (media_type := _MEDIA_TYPES.get(file.name.rpartition(".")[2]))
)
