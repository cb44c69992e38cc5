"""Fuzz targets for HTTP. No error of any kind may come out of them."""

import json

from dynacache.server.gateway.http.api.values import Stored
from dynacache.server.gateway.http.parser import Parser
from tests.server.gateway.exchanges import BARE_LF, CLOSING, KEEPING
from tests.server.gateway.rendering import rendered


def _parsed(data: bytes, step: int) -> tuple[list[object], int]:
    parser = Parser()
    for at in range(0, len(data), step):
        if not parser.failure:
            parser.feed(data[at : at + step])
    complete = (each for each in parser.requests if each.is_complete)
    return [(each.method, each.target, each.fields, each.keeps_alive, each.body) for each in complete], parser.failure


def http_parser(data: bytes) -> None:
    """The requests and the failure do not depend on how the bytes are cut."""
    step, data = 1 + sum(data[:1]) % 23, data[1:10_000]
    assert _parsed(data, step) == _parsed(data, 10_000)


def http_values(data: bytes) -> None:
    """Any stored bytes give valid JSON of the announced length."""
    json.loads(rendered(Stored(0, data[1:]), 3 + 3 * (sum(data[:1]) % 12)))


def http_seeds() -> list[bytes]:
    """Inputs for `http_parser`."""
    return [b"\0" + sent * 2 for sent in (*KEEPING[::5], *CLOSING, BARE_LF) if len(sent) < 500]
