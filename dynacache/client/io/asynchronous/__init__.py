"""The asynchronous client, for Trio and asyncio."""
