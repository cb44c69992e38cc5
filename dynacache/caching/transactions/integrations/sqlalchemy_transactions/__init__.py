"""How `dynacache.contrib.sqlalchemy` follows sessions and connections. None of this is public."""
