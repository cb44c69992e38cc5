"""A small web application, for gunicorn (WSGI, synchronous client) and uvicorn (ASGI, asynchronous client).

A path is /ACTION/USER/NUMBER. The response is JSON with the worker's process id. A cache error is a 503.
"""

import json
import os

import dynacache
from dynacache.errors import DynacacheError

OPTIONS = {"read_level": "quorum", "timeout": 10}


def profile(user, revision):
    return {"user": user, "revision": revision, "posts": [f"{user}:{revision}:{n}" for n in range(50)]}


def handle(cache, path):
    """Make the one cache call for a path. The asynchronous client returns an awaitable."""
    _, action, user, number = path.split("/")
    match action:
        case "save":
            pipeline = cache.pipeline()
            pipeline.delete(f"profile:{user}")
            pipeline.set(f"profile:{user}", profile(user, int(number)), ttl=600)
            return pipeline.run()
        case "profile":
            return cache.get(f"profile:{user}")
        case "visit":
            return cache.increment(f"visits:{user}", ttl=600)
        case "visits":
            return cache.get(f"visits:{user}", 0)
        case "enqueue":
            return cache.list(f"jobs:{int(number) % 8}").push_right(f"{user}:{number}")
        case "dequeue":
            return cache.list(f"jobs:{int(number) % 8}").pop_left()


def response(result):
    if isinstance(result, list):
        result = next((each for each in result if isinstance(each, DynacacheError)), True)
    status = 503 if isinstance(result, DynacacheError) else 200
    return status, json.dumps({"pid": os.getpid(), "result": result}, default=repr).encode()


def wsgi():
    cache = dynacache.Client(os.environ["CACHE_ADDRESSES"].split(), **OPTIONS)
    cache.set_many({f"warm:{n}": n for n in range(30)})  # the workers inherit an open connection to every node

    def application(environ, start_response):
        try:
            status, body = response(handle(cache, environ["PATH_INFO"]))
        except DynacacheError as error:
            status, body = response(error)
        start_response("200 OK" if status == 200 else "503 Service Unavailable", [])
        return [body]

    return application


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        async with dynacache.connect(os.environ["CACHE_ADDRESSES"].split(), **OPTIONS) as cache:
            scope["state"]["cache"] = cache
            await send({"type": "lifespan.startup.complete"})
            await receive()
        await send({"type": "lifespan.shutdown.complete"})
        return
    try:
        status, body = response(await handle(scope["state"]["cache"], scope["path"]))
    except DynacacheError as error:
        status, body = response(error)
    await send({"type": "http.response.start", "status": status})
    await send({"type": "http.response.body", "body": body})
