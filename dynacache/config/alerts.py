"""The ``alerts`` section."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.errors import InvalidOption

_DAY_S = 86_400


def _between(lowest: int, highest: int) -> Callable[[Any, "attrs.Attribute[Any]", float], None]:
    def check(_: Any, attribute: "attrs.Attribute[Any]", value: float) -> None:
        if not lowest <= value <= highest:
            raise InvalidOption(f"alerts.{attribute.name}: got {value}, expected {lowest} to {highest}")

    return check


@attrs.frozen
class AlertConfig:
    """The thresholds of the alerts that each node evaluates once a second."""

    window_s: float = attrs.field(default=30.0, validator=_between(1, 300))
    """Period over which latency, hit ratio, saturation, refused writes and failed probes are measured."""

    for_s: float = attrs.field(default=60.0, validator=_between(0, _DAY_S))
    """How long a condition must hold before its alert is raised. Above ``alerts.window_s``, one spike raises nothing.
    """

    node_down_for_s: float = attrs.field(default=2.0, validator=_between(0, _DAY_S))
    """How long a member must be dead before ``NodeDown`` is raised, and a majority missing before
    ``StrongUnavailable``. For ``NodeDown`` after a clean stop, ``alerts.for_s`` applies.
    """

    min_requests: int = attrs.field(default=100, validator=_between(1, 10**9))
    """Requests that the window must contain before latency is checked, and reads for the hit ratio."""

    latency_p99_ms: int = attrs.field(default=100, validator=_between(0, 4_000))
    """``HighLatency`` is raised when the 99th percentile is above this. 0 turns the alert off."""

    hit_ratio: float = attrs.field(default=0.5, validator=_between(0, 1))
    """``LowHitRatio`` is raised when the hit ratio is below this. 0 turns the alert off."""

    unevictable_share: float = attrs.field(default=0.9, validator=_between(0, 1))
    """``MemoryPressure`` is raised when data that cannot be evicted takes more than this fraction of the store."""

    failed_probe_share: float = attrs.field(default=0.1, validator=_between(0, 1))
    """``NetworkTrouble`` is raised when more than this fraction of gossip probes get no answer over UDP."""

    certificate_expiry_s: float = attrs.field(default=14.0 * _DAY_S, validator=_between(0, 3_650 * _DAY_S))
    """``CertificateExpiring`` is raised this long before the certificate or an authority in its chain expires."""
