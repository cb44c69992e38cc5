"""The operations that simulated clients perform."""
