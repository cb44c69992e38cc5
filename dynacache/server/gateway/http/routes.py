"""Every route of the HTTP server."""

from typing import Final

from dynacache.server.gateway.http import health, monitoring, openapi
from dynacache.server.gateway.http.api import channels, collections, keys
from dynacache.server.gateway.http.dashboard import explain, page, preview

ENDPOINTS: Final = [
    *keys.ENDPOINTS,
    *collections.ENDPOINTS,
    *channels.ENDPOINTS,
    *health.ENDPOINTS,
    *monitoring.ENDPOINTS,
    *page.ENDPOINTS,
    *explain.ENDPOINTS,
    *preview.ENDPOINTS,
]
ENDPOINTS.append(openapi.describing(ENDPOINTS))
