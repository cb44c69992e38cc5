"""What values are, on the causal kernel: plain values, counters, and collections with their operations.

What, in reading order. For plain values and counters: ``contract`` (what such a type provides), ``register``,
``counter``, ``text`` (parts of a value), and ``reading``, the one way to read a record.

For collections: ``members`` (what an operation sees, and what it returns), then a module for each type: ``sets``,
``hashes``, ``sorted_sets``, ``lists``, ``bitmaps`` and ``hyperloglogs``. ``operations`` is the table of all their
operations, with ``arguments`` that are checked by it; ``collections`` carries one out on a record. What they share:
``changes``, ``orders`` (sorted views), ``sums``. Formats that clients work with too: ``bit_chunks`` and ``registers``;
``positions`` names the elements of lists.

To add an operation: a function in the module of its type, and a row at the end of the type's part of ``operations``.
docs/contributing.md lists the other steps.
"""
