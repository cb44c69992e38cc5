"""redis-py behind the method names of our asynchronous client."""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Final

import attrs

_CONNECTIONS: Final = 32


@attrs.frozen
class RedisCache:
    """A single write waits for one replica, so both systems hold two copies when it returns."""

    redis: Any

    async def get(self, key: str) -> Any:
        """Return a value or None."""
        return await self.redis.get(key)

    async def set(self, key: str, value: bytes, ttl: int) -> None:
        """Store a value."""
        await self.redis.pipeline(False).set(key, value, ex=ttl).wait(1, 1000).execute()

    async def delete(self, key: str) -> None:
        """Remove a key."""
        await self.redis.pipeline(False).delete(key).wait(1, 1000).execute()

    async def get_many(self, keys: Sequence[str]) -> dict[str, bytes]:
        """Return the values that exist."""
        values = await self.redis.mget(keys)
        return {key: value for key, value in zip(keys, values, strict=True) if value is not None}

    async def set_many(self, values: Mapping[str, bytes], ttl: int) -> None:
        """Store values in one pipeline."""
        pipeline = self.redis.pipeline(False)
        for key, value in values.items():
            pipeline.set(key, value, ex=ttl)
        await pipeline.execute()


@contextlib.asynccontextmanager
async def connect_redis(port: int) -> AsyncIterator[RedisCache]:
    """Connect to a local server."""
    from redis.asyncio import BlockingConnectionPool, Redis

    pool = BlockingConnectionPool(host="127.0.0.1", port=port, max_connections=_CONNECTIONS)
    async with Redis.from_pool(pool) as redis:
        yield RedisCache(redis)
