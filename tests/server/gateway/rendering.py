"""Runs the JSON renderer to its end."""

from unittest.mock import patch

from dynacache.server.gateway.http.api import rendering
from dynacache.server.gateway.http.messages import pieces_of


def finished(steps):
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        return stop.value


def rendered(value, window_bytes=36):
    with patch.object(rendering, "WINDOW_BYTES", window_bytes):
        parts = finished(rendering.with_value({"a": 1}, "value", value, {"z": 1}, 50))
        text = b"".join(pieces_of(parts))
    assert len(text) == sum(map(len, parts))
    return text
