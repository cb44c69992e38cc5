"""A datetime comes back in its own time zone, or is refused."""

import dataclasses
import sys
import types
import zoneinfo
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo

import msgpack
import pytest
from dateutil import tz

from dynacache import Client, InvalidRequest
from dynacache.common.encoding import time_zones
from dynacache.common.encoding.values import decode_value, encode_value
from dynacache.common.wire.messages import PAYLOAD_MSGPACK

ZONES = [
    ZoneInfo("Europe/Berlin"),
    tz.gettz("Europe/Berlin"),
    tz.tzlocal(),
    timezone(timedelta(hours=1), "West Africa"),
]


@dataclasses.dataclass
class Lesson:
    start: datetime


def stored_as(text):
    return decode_value(PAYLOAD_MSGPACK, msgpack.packb(msgpack.ExtType(1, text.encode())))


@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("value", [datetime(2026, 3, 24, 9), datetime(2025, 10, 26, 2, 30, fold=1), time(9)])  # noqa: DTZ001
def test_a_zone_is_kept(zone, value):
    value = value.replace(tzinfo=zone)
    assert repr(decode_value(*encode_value(value))) == repr(value)


@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("wrap", [lambda start: start, Lesson])
def test_a_hit_has_the_zone_of_the_miss(zone, wrap):
    with Client("memory://time-zones?timeout=60s") as cache:

        @cache.cached(key="lesson", ttl=60, strict=True)
        def lesson() -> datetime | Lesson:
            return wrap(datetime(2026, 3, 24, 9, tzinfo=zone))

        assert repr(lesson.refresh()) == repr(lesson())
        assert lesson.statistics().hits == 1


@dataclasses.dataclass(frozen=True)
class PytzBerlin(tzinfo):
    """As in pytz, each instance has one offset, and only a conversion selects the instance for a season."""

    zone = "Europe/Berlin"
    minutes: int

    def utcoffset(self, value):
        return timedelta(minutes=self.minutes)

    def fromutc(self, value):
        season = PytzBerlin(120 if 4 <= value.month <= 10 else 60)
        return value.replace(tzinfo=season) + season.utcoffset(None)


PytzBerlin.__module__ = "pytz.tzfile"


@pytest.mark.parametrize("month", [3, 5])
@pytest.mark.parametrize("minutes", [60, 120, 53], ids=["winter", "summer", "not localized"])
def test_a_zone_of_pytz_is_restored_by_pytz_with_the_same_offset(monkeypatch, month, minutes):
    pytz = types.SimpleNamespace(timezone={PytzBerlin.zone: PytzBerlin(53)}.__getitem__)
    monkeypatch.setitem(sys.modules, "pytz", pytz)
    monkeypatch.setattr(time_zones, "_imported", time_zones._imported.__wrapped__)
    value = datetime(2026, month, 24, 9, tzinfo=PytzBerlin(minutes))
    assert repr(decode_value(*encode_value(value))) == repr(value)


def test_a_zone_without_a_name_must_have_a_fixed_offset():
    value = datetime(2026, 3, 24, 9, tzinfo=tz.tzoffset(None, 3600))
    assert decode_value(*encode_value(value)).tzinfo == timezone(timedelta(hours=1))
    with pytest.raises(InvalidRequest, match=r"a tzstr, has no IANA name.*use a ZoneInfo"):
        encode_value([value.replace(tzinfo=tz.tzstr("CET-1CEST"))])


@pytest.mark.parametrize(
    "name", ["Nowhere/Town dateutil", "Asia/Tokyo dateutil", "/etc/localtime dateutil", "Nowhere pytz", "UTC later"]
)
def test_a_zone_that_cannot_be_restored_leaves_the_offset(name):
    value = stored_as(f"2025-01-01T12:00:00+00:00 0 {name}")
    assert repr(value) == repr(datetime(2025, 1, 1, 12, tzinfo=UTC))


def from_file(name, key):
    path = next(path for folder in zoneinfo.TZPATH if (path := Path(folder, name)).exists())
    with path.open("rb") as file:
        return ZoneInfo.from_file(file, key=key)


@pytest.mark.parametrize("key", ["local", "/etc/localtime", "my zone", "Africa/Lagos"])
def test_a_zone_is_refused_if_its_key_names_no_zone_or_another(key):
    with pytest.raises(InvalidRequest, match="would be lost"):
        encode_value(datetime(2027, 3, 22, 9, tzinfo=from_file("Europe/Vienna", key)))


@pytest.mark.parametrize(("name", "key"), [("Europe/Vienna", "Europe/Vienna"), ("UTC", "local"), ("UTC", "/etc/zone")])
def test_a_zone_from_a_file_is_stored_if_nothing_is_lost(name, key):
    value = datetime(2027, 3, 22, 9, tzinfo=from_file(name, key))
    assert decode_value(*encode_value(value)) + timedelta(weeks=1) == value + timedelta(weeks=1)
