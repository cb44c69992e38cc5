"""The Dynamo node, without I/O. Start at ``node/core.py``, which composes the other packages."""
