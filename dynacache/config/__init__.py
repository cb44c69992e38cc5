"""A node's configuration, as frozen classes that validate their fields.

Each component receives only its own section. `dynacache.server.settings` loads a `Config` from a file, the environment
and flags.
"""

from dynacache.config.alerts import AlertConfig
from dynacache.config.cluster import ClusterConfig
from dynacache.config.coordination import CoordinationConfig
from dynacache.config.hints import HintConfig
from dynacache.config.http import HttpConfig
from dynacache.config.membership import MembershipConfig
from dynacache.config.memory import MemoryConfig
from dynacache.config.network import NetworkConfig
from dynacache.config.observability import ObservabilityConfig
from dynacache.config.persistence import PersistenceConfig
from dynacache.config.repair import RepairConfig
from dynacache.config.resp import RespConfig
from dynacache.config.root import Config
from dynacache.config.security import TlsConfig
from dynacache.config.storage import StorageSettings
from dynacache.config.transfer import TransferConfig

__all__ = [
    "AlertConfig",
    "ClusterConfig",
    "Config",
    "CoordinationConfig",
    "HintConfig",
    "HttpConfig",
    "MembershipConfig",
    "MemoryConfig",
    "NetworkConfig",
    "ObservabilityConfig",
    "PersistenceConfig",
    "RepairConfig",
    "RespConfig",
    "StorageSettings",
    "TlsConfig",
    "TransferConfig",
]
