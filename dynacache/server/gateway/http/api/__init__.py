"""The routes under /api/v1/cache that read and write keys."""
