"""Namespaces: qualified keys (``names``) and per-namespace settings (``settings``).

The namespace is part of the key, so placement, quorums and repair need not know about it. Keys of the default
namespace are usually stored unchanged, so a cluster without namespaces pays nothing for them.
"""
