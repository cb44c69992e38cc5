"""Strong namespaces and locks: one CASPaxos register per key (Rystsov, 2018).

``acceptor`` stores the registers. ``group`` knows the current ``configuration`` of acceptors and collects quorums of
their answers. ``proposer`` runs operations on a register's ``state``, and ``operations`` defines those of clients.
``reconfiguration`` follows the ring, ``reclamation`` frees deleted keys, and ``service`` receives the requests.

Nothing here touches the store of the other namespaces, so hints, repair and eviction never see these keys.
"""
