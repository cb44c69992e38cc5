"""A node is saturated while requests wait in its queue for most of the time.

Refusals cannot be the measure, because Redis clients are slowed and never refused.
"""

from typing import Final

from dynacache.core.observability.readings import Window

SATURATED: Final = "saturated"
_QUEUED_SHARE: Final = 0.5


def is_saturated(window: Window) -> bool:
    """Return whether the node was saturated in a period."""
    return window.rate("saturated_s") > _QUEUED_SHARE


def describe_saturation(window: Window) -> str:
    """Say what the clients of a saturated node notice."""
    text = "gets more requests than it can serve"
    if waited := window.increase("waited_requests"):
        text += f"; they wait {window.increase('waited_s') / waited * 1000:,.0f} ms on average"
    if refused := window.increase("busy_refusals"):
        text += f"; refused as busy: {refused:,.0f} in {window.last.time_s - window.first.time_s:.0f} s"
    return text
