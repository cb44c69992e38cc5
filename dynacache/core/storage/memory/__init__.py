"""Memory: byte accounting, admission of writes, and keeping resident memory close to the accounted figure."""
