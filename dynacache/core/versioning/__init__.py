"""What nodes do with versions: write, merge and invalidate the ``records`` of plain keys and of ``collections``.

``common.versioning`` has the vector clocks and the format of a record.
"""
