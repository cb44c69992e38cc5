"""Tokens, the rules that authorize requests, and TLS."""
