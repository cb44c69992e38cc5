"""Names the time zone of a stored datetime or time, and restores it.

The name is the IANA one. Unless the zone is a ``ZoneInfo``, a space and its kind follow, as in ``Europe/Berlin pytz``,
because the libraries differ in how they add across a change of daylight saving time. A reader that cannot restore the
zone keeps the fixed offset, which is stored too.
"""

import contextlib
import functools
import importlib
import re
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from typing import Any, Final, TypeVar
from zoneinfo import ZoneInfo

from dynacache.common.imports import IMPORTING

Clock = TypeVar("Clock", datetime, time)

_IANA_NAME: Final = re.compile(r"[\w+-]+(/[\w+-]+)*")
"""dateutil would also take the path of any file."""
_LOCAL: Final = "localtime"
_UNKNOWN_ZONE: Final = (KeyError, ValueError, OSError, OverflowError, ImportError)


def name_of_zone(value: datetime | time) -> str:
    """Return what `with_zone` needs beside the offset. Raises ValueError for a zone that could not be restored."""
    zone: Any = value.tzinfo
    if zone is None or zone is UTC:
        return ""
    if isinstance(zone, timezone):
        name = zone.tzname(None)
        return "" if name == timezone(zone.utcoffset(None)).tzname(None) else f"{name} offset"
    name = _claimed_name(zone)
    named = _zone_named(name) if name else None
    if named is zone or (name.endswith(" pytz") and type(named) is type(zone)):  # pytz has a class for each zone
        return name
    year = value.year if isinstance(value, datetime) else 2000
    winter, summer = _offsets_in(year, zone, converts=bool(name))
    if named is not None and _offsets_in(year, named) == [winter, summer]:
        return name
    if winter != summer:
        raise ValueError(f"its time zone, a {type(zone).__name__}, has no IANA name and would be lost; use a ZoneInfo")
    return ""


def _claimed_name(zone: Any) -> str:
    """A zone that was read from a file can have any name, such as tzlocal's ``local``."""
    if isinstance(zone, ZoneInfo):
        return str(zone.key or "")
    library = type(zone).__module__.partition(".")[0]
    if library == "pytz" and zone.zone:
        return f"{zone.zone} pytz"
    if library == "dateutil" and (name := _name_in_dateutil(zone)):
        return f"{name} dateutil"
    return ""


@functools.lru_cache(maxsize=1024)
def _zone_named(name: str) -> tzinfo | None:
    """Return the zone that a reader would restore, if any."""
    with contextlib.suppress(*_UNKNOWN_ZONE):
        return _in_zone(time(), name).tzinfo
    return None


def _offsets_in(year: int, zone: tzinfo, *, converts: bool = True) -> list[timedelta | None]:
    """Return the offsets in January and July. Only a conversion changes pytz's, but an unknown zone may allow none."""
    days = [datetime(year, month, 15, tzinfo=UTC) for month in (1, 7)]
    return [(day.astimezone(zone) if converts else day.replace(tzinfo=zone)).utcoffset() for day in days]


def _name_in_dateutil(zone: tzinfo) -> str:
    if type(zone).__name__ == "tzlocal":
        return _LOCAL
    name = re.sub(".*zoneinfo/|^/etc/", "", getattr(zone, "_filename", ""))
    return name if _IANA_NAME.fullmatch(name) else ""


def with_zone(value: Clock, name: str) -> Clock:
    """Return a value in its zone, unless this machine lacks that, or its rules would give another instant."""
    with contextlib.suppress(*_UNKNOWN_ZONE):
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
