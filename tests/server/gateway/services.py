"""Starts a node with its Redis listener, or with HTTP too."""

import attrs

from dynacache.config import HttpConfig, RespConfig
from dynacache.server.gateway.http.service import HttpService
from dynacache.server.gateway.resp.service import RespService
from dynacache.server.server import serve


async def serve_with_redis(config, log, task_status):
    await serve(attrs.evolve(config, resp=RespConfig(port=0)), log, services=[RespService], task_status=task_status)


async def serve_all_protocols(config, log, task_status):
    config = attrs.evolve(config, http=HttpConfig(port=0), resp=RespConfig(port=0))
    await serve(config, log, services=[HttpService, RespService], task_status=task_status)
