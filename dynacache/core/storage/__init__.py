"""One node's storage: packed records in segments, with expiry, eviction, Merkle trees and a memory limit.

``engine.Engine`` builds these parts, and implements reads, writes and merges on them. Other packages call it or a part.
Each part depends only on those listed before it:

``store``              the records and every structure that must change with them; reports each change (``changes``)
``purges``             removes records from whole partitions, in steps
``absence``            what is known about keys that are not held: ghosts and watermarks
``expiry.tombstones``  reaps and evicts tombstones
``expiry.expirer``     removes expired records
``invalidation``       removes invalidated records
``eviction.evictor``   evicts records
``memory.admission``   makes room for a write, or refuses it
``cleanup``            runs background work in bounded slices
``replica``            serves anti-entropy and state transfer

The other modules are the data structures that these parts use. A *shard* is one partition's share of such a structure.
Nothing here does I/O: time and randomness are arguments.

A module with a ``.pxd`` file is also compiled, with the C types declared there. Only ``primitives`` has two sources.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
