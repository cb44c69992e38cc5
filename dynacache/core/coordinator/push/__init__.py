"""What a node pushes to clients: published messages, and the changes that invalidate near caches."""
