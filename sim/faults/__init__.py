"""Fault schedules: their format, generation and injection."""
