"""The simulator: clusters of real node cores in virtual time, with fault injection and invariant checkers."""
