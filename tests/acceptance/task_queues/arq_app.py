"""arq. As with Redis, its worker exits when it loses a connection, unless it is set to retry."""

import asyncio

from arq import create_pool
from arq.connections import RedisSettings
from queue_common import URL, WAIT_S, produce, work
from redis import exceptions
from redis.asyncio.retry import Retry
from redis.backoff import ConstantBackoff

settings = RedisSettings.from_dsn(URL)
settings.retry, settings.retry_on_error = Retry(ConstantBackoff(0.2), 50), [exceptions.ConnectionError]


async def task(context, number):
    return work(number)


class WorkerSettings:
    functions = (task,)
    redis_settings = settings
    max_jobs = 2
    poll_delay = 0.02


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        pool = runner.run(create_pool(settings))
        produce(
            lambda number: runner.run(pool.enqueue_job("task", number)),
            lambda sent: runner.run(sent.result(WAIT_S, poll_delay=0.02)),
        )
