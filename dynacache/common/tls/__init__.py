"""TLS for nodes and clients. Unlike most of `dynacache.common`, this reads files and the clock."""
