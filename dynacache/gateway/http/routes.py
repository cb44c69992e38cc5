"""Every route of the HTTP server."""

from typing import Final

from dynacache.gateway.http import health, monitoring, openapi
from dynacache.gateway.http.api import collections, keys

__all__ = ["ENDPOINTS"]

ENDPOINTS: Final = [
    *keys.ENDPOINTS,
    *collections.ENDPOINTS,
    *health.ENDPOINTS,
    *monitoring.ENDPOINTS,
]
ENDPOINTS.append(openapi.describing(ENDPOINTS))
