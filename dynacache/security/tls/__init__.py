"""TLS for nodes and clients. Unlike the rest of `dynacache.security`, this reads files and the clock."""
