"""Runs seeds, shrinks failures and explains them."""
