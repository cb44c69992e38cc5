"""Dramatiq, with the cache as its broker and result backend."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from queue_common import URL, WAIT_S, produce, work

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)
task = dramatiq.actor(work, store_results=True)

if __name__ == "__main__":
    produce(task.send, lambda sent: sent.get_result(block=True, timeout=WAIT_S * 1000))
