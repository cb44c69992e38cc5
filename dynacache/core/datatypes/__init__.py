"""The data types: plain values, counters and CRDT collections.

``counter`` and ``text`` implement plain values, and ``reading`` reads any record.

``members`` defines the interface of a collection operation, and each type has its own module. ``implementations`` lists
all operations, and ``collections`` runs one on a record. docs/contributing.md explains how to add one.
"""
