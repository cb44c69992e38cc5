"""Runs commands through a Python library with the guide's settings for Sentinel.

Arguments: library, password, service, sentinels as HOST:PORT. CA_FILE in the environment turns TLS on. Like the other
drivers, it reads a command from each line, and prints `+` and the reply, or `-` and the error.
"""

import contextlib
import os
import re
import sys
import types
from pathlib import Path

GUIDE = Path(__file__).parents[3] / "docs/guides/redis-connecting.md"


def guide_settings(token, service, nodes, ca_file=None):
    """Run the guide's blocks as one module, changed as a reader would change them."""
    text = "".join(re.findall(r"^```py\n(.*?)^```", GUIDE.read_text("utf-8"), re.DOTALL | re.MULTILINE))
    text = re.sub(r"(?m)^nodes = .*", f"nodes = {nodes!r}", text).replace("mymaster", service)
    if ca_file:
        text = text.replace("\noptions = {", f"\noptions = {{'ssl': True, 'ssl_ca_certs': {ca_file!r}, ")
    module = sys.modules["guide"] = types.ModuleType("guide")
    module.token = token
    exec(text, vars(module))
    return module


def redis_py(guide, _):
    return guide.client.execute_command


def django_redis(guide, _):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(**{name: value for name, value in vars(guide).items() if name.isupper()})
    methods = {
        "GET": cache.get,
        "SET": lambda key, value: cache.set(key, int(value), None),
        "INCR": lambda key: cache.incr(key, ignore_key_check=True),
    }
    return lambda name, *words: methods[name](*words)


def celery(guide, stack):
    """Each command is a task, which a worker in this process runs."""
    from celery import Celery
    from celery.contrib.testing.worker import start_worker
    from celery.result import AsyncResult

    del AsyncResult.__del__  # It deadlocks if the garbage collector runs during a SUBSCRIBE, also on Redis.
    app = Celery()
    app.conf.update({name: value for name, value in vars(guide).items() if re.match("(broker|result|redis)_", name)})

    @app.task(name="execute")
    def task(*words):
        return guide.client.execute_command(*words)

    stack.enter_context(start_worker(app, perform_ping_check=False, loglevel="CRITICAL"))
    return lambda *words: task.apply_async(words, expires=5).get(5, disable_sync_subtasks=False)


def main(library, token, service, *addresses):
    output = sys.stdout  # Celery replaces it
    nodes = [(host, int(port)) for host, port in (each.split(":") for each in addresses)]
    guide = guide_settings(token, service, nodes, os.environ.get("CA_FILE"))
    with contextlib.ExitStack() as stack:
        execute = {"redis-py": redis_py, "django-redis": django_redis, "celery": celery}[library](guide, stack)
        for line in sys.stdin:
            try:
                reply = execute(*line.split())
            except Exception as error:
                print(f"-{error!r}", file=output, flush=True)
            else:
                print(f"+{reply.decode() if isinstance(reply, bytes) else reply or ''}", file=output, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
