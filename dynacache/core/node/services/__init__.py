"""What a node runs beside the request path."""
