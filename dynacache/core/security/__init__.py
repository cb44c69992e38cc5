"""Tokens, and the rules that authorize requests."""
