"""What a host with a near cache and a channel observed."""

import attrs


@attrs.frozen
class Shortcut:
    """A read that the near cache or a single replica answered, and the quorum read of the key before it."""

    sequence: int
    at_s: float
    key: bytes
    value: object
    bound_s: float
    how: str
    fill_call_sequence: int
    fill_return_sequence: int
    fill_value: object


@attrs.frozen
class Delivery:
    """A message that the host received from itself. Its messages are numbered from 1."""

    sequence: int
    node_id: str
    number: int
