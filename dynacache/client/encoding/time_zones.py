"""Names the time zone of a stored datetime or time, and restores it.

The name is the IANA one. Unless the zone is a ``ZoneInfo``, a space and its kind follow, as in ``Europe/Berlin pytz``,
because the libraries differ in how they add across a change of daylight saving time. A reader that cannot restore the
zone keeps the fixed offset, which is stored too.
"""

import contextlib
import functools
import importlib
import re
from datetime import UTC, datetime, time, timezone, tzinfo
from typing import Any, Final, TypeVar
from zoneinfo import ZoneInfo

from dynacache.common.imports import IMPORTING

Clock = TypeVar("Clock", datetime, time)

_IANA_NAME: Final = re.compile(r"[\w+-]+(/[\w+-]+)*")
"""dateutil would also take the path of any file."""
_LOCAL: Final = "localtime"


def name_of_zone(value: datetime | time) -> str:
    """Return what `with_zone` needs beside the offset. Raises ValueError for a zone that could not be restored."""
    zone: Any = value.tzinfo
    if zone is None or zone is UTC:
        return ""
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone.key
    if isinstance(zone, timezone):
        name = zone.tzname(None)
        return "" if name == timezone(zone.utcoffset(None)).tzname(None) else f"{name} offset"
    library = type(zone).__module__.partition(".")[0]
    if library == "pytz" and zone.zone:
        return f"{zone.zone} pytz"
    if library == "dateutil" and (name := _name_in_dateutil(zone)):
        return f"{name} dateutil"
    year = value.year if isinstance(value, datetime) else 2000
    winter, summer = (datetime(year, month, 1, tzinfo=zone).utcoffset() for month in (1, 7))
    if winter != summer:
        raise ValueError(f"its time zone, a {type(zone).__name__}, has no name and would be lost; use a ZoneInfo")
    return ""


def _name_in_dateutil(zone: tzinfo) -> str:
    if type(zone).__name__ == "tzlocal":
        return _LOCAL
    name = re.sub(".*zoneinfo/|^/etc/", "", getattr(zone, "_filename", ""))
    return name if _IANA_NAME.fullmatch(name) else ""


def with_zone(value: Clock, name: str) -> Clock:
    """Return a value in its zone, unless this machine lacks that, or its rules would give another instant."""
    with contextlib.suppress(KeyError, OSError, OverflowError, ImportError):
        zoned = _in_zone(value, name)
        if zoned.utcoffset() == value.utcoffset():
            return zoned
    return value


def _in_zone(value: Clock, text: str) -> Clock:
    name, _, kind = text.rpartition(" ")
    if kind == "offset" and (offset := value.utcoffset()) is not None:
        return value.replace(tzinfo=timezone(offset, name))
    if kind == "pytz":
        zone = _imported("pytz").timezone(name)
        if isinstance(value, datetime):
            return _in_pytz_zone(value, zone)
        return value.replace(tzinfo=zone)
    if kind == "dateutil" and _IANA_NAME.fullmatch(name):
        zones = _imported("dateutil.tz")
        return value.replace(tzinfo=zones.tzlocal() if name == _LOCAL else zones.gettz(name))
    return value if name else value.replace(tzinfo=ZoneInfo(text))


def _in_pytz_zone(value: datetime, zone: tzinfo) -> datetime:
    """pytz has one tzinfo for each offset of a zone, and an addition keeps it. So it can be that of another season."""
    for instant in (value, value.replace(month=1, day=1), value.replace(month=7, day=1)):
        zoned = value.replace(tzinfo=instant.astimezone(zone).tzinfo)
        if zoned.utcoffset() == value.utcoffset():
            return zoned
    return value.replace(tzinfo=zone)


@functools.cache
def _imported(module: str) -> Any:
    with IMPORTING:
        return importlib.import_module(module)
