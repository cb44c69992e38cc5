"""The complete configuration of a node.

Tombstones must outlive hints and requests. Otherwise a late hint could restore a deleted value.
"""

import attrs

from dynacache.config.alerts import AlertConfig
from dynacache.config.cluster import ClusterConfig
from dynacache.config.coordination import CoordinationConfig
from dynacache.config.hints import HintConfig
from dynacache.config.http import HttpConfig
from dynacache.config.membership import MembershipConfig
from dynacache.config.memory import MemoryConfig
from dynacache.config.network import NetworkConfig, is_loopback
from dynacache.config.observability import ObservabilityConfig
from dynacache.config.persistence import PersistenceConfig
from dynacache.config.repair import RepairConfig
from dynacache.config.resp import RespConfig
from dynacache.config.security import TlsConfig
from dynacache.config.storage import StorageSettings
from dynacache.config.transfer import TransferConfig
from dynacache.errors import InvalidOption


@attrs.frozen
class Config:
    """A node's configuration. Every section has working defaults."""

    network: NetworkConfig = attrs.field(factory=NetworkConfig)
    cluster: ClusterConfig = attrs.field(factory=ClusterConfig)
    coordination: CoordinationConfig = attrs.field(factory=CoordinationConfig)
    storage: StorageSettings = attrs.field(factory=StorageSettings)
    memory: MemoryConfig = attrs.field(factory=MemoryConfig)
    membership: MembershipConfig = attrs.field(factory=MembershipConfig)
    hints: HintConfig = attrs.field(factory=HintConfig)
    repair: RepairConfig = attrs.field(factory=RepairConfig)
    transfer: TransferConfig = attrs.field(factory=TransferConfig)
    observability: ObservabilityConfig = attrs.field(factory=ObservabilityConfig)
    alerts: AlertConfig = attrs.field(factory=AlertConfig)
    http: HttpConfig = attrs.field(factory=HttpConfig)
    resp: RespConfig = attrs.field(factory=RespConfig)
    tls: TlsConfig = attrs.field(factory=TlsConfig)
    persistence: PersistenceConfig = attrs.field(factory=PersistenceConfig)

    def __attrs_post_init__(self) -> None:
        """Check the rules that span sections."""
        if self.http.host and not (self.http.secret or self.network.has_secret or is_loopback(self.http.host)):
            raise InvalidOption(
                f"http.host: got {self.http.host!r}, but only loopback addresses are allowed without a secret;"
                " set http.secret or a cluster secret"
            )
        if self.resp.host and not (self.network.has_secret or is_loopback(self.resp.host)):
            raise InvalidOption(
                f"resp.host: got {self.resp.host!r}, but only loopback addresses are allowed without a cluster secret"
            )
        latest_hint_ms = (
            self.hints.lifetime_ms + self.coordination.longest_timeout_ms + self.coordination.max_clock_skew_ms
        )
        if self.storage.gc_grace_min_ms <= latest_hint_ms:
            raise InvalidOption(
                f"storage.gc_grace_min_ms: got {self.storage.gc_grace_min_ms}, expected more than {latest_hint_ms}"
                " (hints.lifetime_ms + coordination.longest_timeout_ms + coordination.max_clock_skew_ms)"
            )
