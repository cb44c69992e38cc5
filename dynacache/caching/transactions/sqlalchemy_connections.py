"""What the attributes of a SQLAlchemy connection say about it. Nothing here reaches the database."""

from typing import Any


def is_connected(connection: Any) -> bool:
    """Return whether a connection has a driver's connection. Asking for a missing one would open it."""
    return not (connection.closed or connection.invalidated)


def is_autocommit(connection: Any) -> bool:
    """Return whether the database commits each statement of a connection at once; False if that is unknown."""
    if not is_connected(connection):
        return False
    driver = connection.connection.dbapi_connection
    if connection.dialect.name == "sqlite" and getattr(driver, "isolation_level", "") is None:
        return not connection.connection.driver_connection.in_transaction
    is_on = getattr(driver, "get_autocommit", None)  # the MySQL drivers
    return is_on() is True if is_on else getattr(driver, "autocommit", False) is True
