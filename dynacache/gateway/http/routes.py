"""Every route of the HTTP server."""

from typing import Final

from dynacache.gateway.http import health, monitoring, openapi
from dynacache.gateway.http.api import channels, collections, keys
from dynacache.gateway.http.dashboard import explain, page

ENDPOINTS: Final = [
    *keys.ENDPOINTS,
    *collections.ENDPOINTS,
    *channels.ENDPOINTS,
    *health.ENDPOINTS,
    *monitoring.ENDPOINTS,
    *page.ENDPOINTS,
    *explain.ENDPOINTS,
]
ENDPOINTS.append(openapi.describing(ENDPOINTS))
