"""All errors that dynacache raises.

::

    DynacacheError
    ├── RequestError            the request is wrong; nothing was changed
    │   ├── InvalidRequest      a malformed or out-of-range argument
    │   │   ├── CrossPartition  a program uses keys of several partitions
    │   │   └── TransactionTooLarge  a program does more than one transaction can
    │   ├── InvalidContext      a malformed version, or one of another key
    │   ├── WrongType           the operation does not apply to the stored type
    │   ├── TooManySiblings     too many concurrent versions of a key
    │   ├── ConditionFailed     a condition in an atomic batch failed
    │   ├── PermissionDenied    the token does not allow the request
    │   └── LevelNotAvailable   the namespace does not support the consistency level
    ├── UnavailableError        the cluster cannot serve it now; nothing was changed, and retrying is safe
    │   ├── NotEnoughReplicas   too few replicas are reachable
    │   ├── Overloaded          a queue, table or connection pool is full
    │   ├── OutOfMemory         no room and nothing to evict
    │   ├── ClockUnsafe         the node's clock differs too much from its peers'
    │   ├── NeedsWhole          a replica needs the whole collection (between nodes only)
    │   ├── NotReady            the node has not joined yet, or is stopping
    │   ├── LockTimeout         another client held a lock for the whole wait
    │   ├── SessionAhead        the session is too far ahead of the node's clock
    │   └── JustInvalidated     the write falls within an invalidation that is still in effect
    ├── LockLost                a lock expired while it was held
    ├── UncertainError          the outcome is unknown; a write may have been applied
    │   ├── TimedOut            the deadline passed before enough replicas answered
    │   ├── ConnectionLost      the connection closed before the reply arrived
    │   ├── DiskFailed          a replica cannot write its log (between nodes only)
    │   ├── Unconfirmed         too few replicas accepted the write
    │   └── ReplicasFull        too few accepted it because the others are out of memory
    ├── ProtocolError           the peer violated the wire protocol, or a value cannot be decoded
    │   ├── FrameTooLarge       a frame exceeds the size limit
    │   ├── VersionMismatch     no common protocol version
    │   ├── AuthenticationFailed  wrong or missing secret or token
    │   │   └── TlsFailed       a certificate was rejected, or only one side uses TLS
    │   └── ClusterMismatch     the peer belongs to another cluster
    └── StartupError            the node cannot start as configured
        ├── InvalidOption       an invalid option or configuration value
        ├── AddressInUse        the listen address is not available
        ├── DataDirectoryRefused  the data directory is locked, another node's, or unreadable
        ├── NoSeedNorFounders   no cluster to join or create
        └── SeedsUnreachable    no seed answered in time

Each class has four attributes. ``definite`` is True if nothing was changed and False if a write may have been applied,
which is all that a retry decision needs. ``code`` identifies the error on the wire and is never reused. ``fault`` says
who is responsible, and ``exit_code`` is the status with which a command exits.
"""

from typing import ClassVar

__all__ = [
    "AddressInUse",
    "AuthenticationFailed",
    "ClockUnsafe",
    "ClusterMismatch",
    "ConditionFailed",
    "ConnectionLost",
    "CrossPartition",
    "DataDirectoryRefused",
    "DiskFailed",
    "DynacacheError",
    "FrameTooLarge",
    "InvalidContext",
    "InvalidOption",
    "InvalidRequest",
    "JustInvalidated",
    "LevelNotAvailable",
    "LockLost",
    "LockTimeout",
    "NeedsWhole",
    "NoSeedNorFounders",
    "NotEnoughReplicas",
    "NotReady",
    "OutOfMemory",
    "Overloaded",
    "PermissionDenied",
    "ProtocolError",
    "ReplicasFull",
    "RequestError",
    "SeedsUnreachable",
    "SessionAhead",
    "StartupError",
    "TimedOut",
    "TlsFailed",
    "TooManySiblings",
    "TransactionTooLarge",
    "UnavailableError",
    "UncertainError",
    "Unconfirmed",
    "VersionMismatch",
    "WrongType",
    "error_from_code",
]


class DynacacheError(Exception):
    """Base class of all dynacache errors."""

    code: ClassVar[int] = 0
    fault: ClassVar[str] = "unknown"
    definite: ClassVar[bool] = True
    exit_code: ClassVar[int] = 1


class RequestError(DynacacheError):
    """The request is wrong. Nothing was changed, and retrying will not help."""

    code = 10
    fault = "caller"
    exit_code = 2


class InvalidRequest(RequestError):
    """An argument is malformed or out of range."""

    code = 11


class CrossPartition(InvalidRequest):
    """A program, such as a Lua script, uses keys of several partitions."""

    code = 17


class TransactionTooLarge(InvalidRequest):
    """A program has more operations, changes or results than one transaction can hold."""

    code = 18


class InvalidContext(RequestError):
    """A version token is malformed or belongs to another key."""

    code = 12


class WrongType(RequestError):
    """The operation does not apply to the type of the stored value."""

    code = 13


class TooManySiblings(RequestError):
    """The write would exceed the limit on concurrent versions of a key."""

    code = 14


class ConditionFailed(RequestError):
    """A condition in an atomic batch failed, so nothing was applied. ``positions`` lists the failed operations."""

    code = 16
    positions: tuple[int, ...] = ()


class LevelNotAvailable(RequestError):
    """The operation is not supported at this consistency level."""

    code = 15


class PermissionDenied(RequestError):
    """The token's role, namespaces or key prefixes do not allow the request."""

    code = 108
    exit_code = 14


class UnavailableError(DynacacheError):
    """The cluster cannot serve the request now. Nothing was changed, and retrying is safe."""

    code = 30
    fault = "cluster"
    exit_code = 4


class NotEnoughReplicas(UnavailableError):
    """Fewer replicas are reachable than the consistency level requires.

    ``are_owners_lost`` is True if most owners of the key are down or behind a network partition, so that retrying soon
    will not help. ``works_at_one`` is True if a remaining owner would decide this ``quorum`` write at level ``one``,
    and reaches a second machine.
    """

    code = 31
    are_owners_lost: bool = False
    works_at_one: bool = False


class Overloaded(UnavailableError):
    """A queue, table or connection pool is full."""

    code = 32


class OutOfMemory(UnavailableError):
    """There is no room for the write, and nothing can be evicted."""

    code = 33


class ClockUnsafe(UnavailableError):
    """The node's clock differs too much from its peers'."""

    code = 34


class NeedsWhole(UnavailableError):
    """A replica needs the whole collection before it can apply a change. Only nodes see this error."""

    code = 37


class NotReady(UnavailableError):
    """The node has not joined the cluster yet, or is stopping."""

    code = 35


class SessionAhead(UnavailableError):
    """The session has seen a timestamp too far ahead of the node's clock."""

    code = 36


class JustInvalidated(UnavailableError):
    """The write falls within an invalidation that is still in effect. It will succeed a moment later."""

    code = 38


class LockTimeout(UnavailableError):
    """Another client held a lock for the whole wait."""

    code = 96


class LockLost(DynacacheError):
    """A lock expired while it was held, so another client may have acquired it."""

    code = 97
    fault = "network"


class UncertainError(DynacacheError):
    """The outcome is unknown: a write may or may not have been applied.

    If ``payload`` is set, the write was applied, but the value that it returned cannot be decoded. ``payload`` holds
    that value's stored bytes. ``payloads`` holds those of every value that a pop or a batch returned, in order.
    """

    payload: bytes | None = None
    payloads: tuple[bytes, ...] = ()
    code = 50
    fault = "network"
    definite = False
    exit_code = 5


class TimedOut(UncertainError):
    """The deadline passed before enough replicas answered."""

    code = 51


class ConnectionLost(UncertainError):
    """The connection closed before the reply arrived."""

    code = 52


class Unconfirmed(UncertainError):
    """Too few replicas accepted the write for its consistency level. Those that did keep it, so it may still spread."""

    code = 53
    fault = "cluster"


class ReplicasFull(UncertainError):
    """Too few replicas accepted the write because the others are out of memory. Those that did keep it."""

    code = 54
    fault = "cluster"


class DiskFailed(UncertainError):
    """A replica holds the write in memory but cannot write it to its disk. Only nodes see this error."""

    code = 55
    fault = "cluster"


class ProtocolError(DynacacheError):
    """The peer violated the wire protocol, or a stored value cannot be decoded. ``payload`` then holds its bytes."""

    payload: bytes | None = None
    payloads: tuple[bytes, ...] = ()
    code = 70
    fault = "peer"
    exit_code = 6


class FrameTooLarge(ProtocolError):
    """A frame exceeds the size limit."""

    code = 71


class VersionMismatch(ProtocolError):
    """The peers have no protocol version in common."""

    code = 72
    exit_code = 15


class AuthenticationFailed(ProtocolError):
    """The cluster secret or the token is wrong, missing or revoked."""

    code = 73
    exit_code = 14


class TlsFailed(AuthenticationFailed):
    """A certificate was rejected, or only one side uses TLS."""

    code = 107


class ClusterMismatch(ProtocolError):
    """The peer belongs to another cluster."""

    code = 74
    exit_code = 13


class StartupError(DynacacheError):
    """The node cannot start as configured."""

    code = 90
    fault = "operator"
    exit_code = 9


class InvalidOption(StartupError):
    """An option or configuration value is invalid."""

    code = 91
    exit_code = 2


class AddressInUse(StartupError):
    """The listen address is in use or does not belong to this machine."""

    code = 92
    exit_code = 10


class SeedsUnreachable(StartupError):
    """No seed answered within the deadline."""

    code = 93
    exit_code = 11


class NoSeedNorFounders(StartupError):
    """The configuration names neither a cluster to join nor one to create."""

    code = 94
    exit_code = 12


class DataDirectoryRefused(StartupError):
    """The data directory is locked, belongs to another node, has a newer format, or cannot be read or written."""

    code = 89
    exit_code = 16


def _leaves(root: type[DynacacheError]) -> dict[int, type[DynacacheError]]:
    found = {root.code: root}
    for child in root.__subclasses__():
        found |= _leaves(child)
    return found


_BY_CODE = _leaves(DynacacheError)


def error_from_code(code: int, text: str) -> DynacacheError:
    """Return the error for a wire code. An unknown code gives an `UncertainError`, which is the safe assumption."""
    return _BY_CODE.get(code, UncertainError)(text)
