"""The client's I/O shells, and what they share."""

from dynacache.common.systems import system_refusal

if _refusal := system_refusal():  # Every client is in this package, and its modules use what Windows lacks.
    raise ImportError(_refusal)
