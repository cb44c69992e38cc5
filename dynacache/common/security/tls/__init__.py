"""TLS for nodes and clients. Unlike the rest of `dynacache.common.security`, this reads files and the clock."""
