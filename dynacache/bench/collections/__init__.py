"""Speed, wire size and memory use of the collection types, compared with Redis."""
