"""What clients know of the data types: the signatures of ``operations``, and the formats of their results."""
