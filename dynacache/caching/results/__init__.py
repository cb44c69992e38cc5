"""The encoding of results, and the checks of a stored result against its annotation."""
