"""Integrations with other software: SQL stores for ``backed_by``, and a Django cache backend."""
