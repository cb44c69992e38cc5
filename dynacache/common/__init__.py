"""What clients and nodes share: the wire protocol, encodings, versions, placement, namespaces and TLS."""
