"""What a run records for the checkers."""
