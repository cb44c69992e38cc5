"""Every route of the HTTP server."""

from typing import Final

from dynacache.gateway.http import health, monitoring

__all__ = ["ENDPOINTS"]

ENDPOINTS: Final = [
    *health.ENDPOINTS,
    *monitoring.ENDPOINTS,
]
