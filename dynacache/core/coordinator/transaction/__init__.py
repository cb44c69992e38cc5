"""Transactions: conditional writes, counters, collections, atomic batches and programs."""
