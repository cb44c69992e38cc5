"""What the workload of crowds records."""

import attrs


@attrs.frozen
class CrowdWrite:
    """The only attempt to write a key."""

    key: bytes
    is_bystander: bool
    """No write of its connection needs the slow node."""
    elapsed_s: float
    is_acknowledged: bool
    was_busy: bool
    """It was refused as busy."""
