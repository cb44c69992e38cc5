"""Follows the transactions of Django, SQLAlchemy and database drivers, and reports them to `tracking`."""
