"""What clients and nodes share: the wire protocol, versions, data types, placement, namespaces and security."""
