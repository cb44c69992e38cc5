"""Parsers for addresses, URLs, sizes, durations and consistency levels.

Flags, environment variables, TOML files and client arguments all use these, so a spelling means the same everywhere.
Each parser takes the name of the option for its error message, and the class of error to raise.

Error messages never contain the secret of a URL, even a malformed one.
"""

import ipaddress
import math
import re
from collections.abc import Iterable, Mapping
from datetime import timedelta
from fractions import Fraction
from typing import Final
from urllib.parse import unquote

import attrs

from dynacache.errors import DynacacheError, InvalidOption
from dynacache.types import Level

DEFAULT_PORT: Final = 7400

Address = tuple[str, int]
"""Host and port. An IPv6 host has no brackets."""

_Error = type[DynacacheError]

_SCHEME: Final = "dynacache://"
_TOKEN_PREFIX: Final = "dct_"
_URL_FORM: Final = "dynacache://[:secret@]host[:port][,host...][/namespace][?option=value]"
_NUMBER: Final = r"(?:[0-9](?:_?[0-9]){0,30}(?:\.[0-9]{1,30})?|\.[0-9]{1,30})"
_BYTES: Final = {"": 1} | {
    prefix + binary: base**power for power, prefix in enumerate("kmgt", 1) for binary, base in (("", 1000), ("i", 1024))
}
_MILLISECONDS: Final = {
    name: milliseconds
    for names, milliseconds in (
        ("ms msec millisecond milliseconds", 1),
        ("s sec secs second seconds", 1000),
        ("m min mins minute minutes", 60_000),
        ("h hr hrs hour hours", 3_600_000),
        ("d day days", 86_400_000),
        ("w week weeks", 604_800_000),
    )
    for name in names.split()
}
_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}


@attrs.frozen
class Target:
    """Where a client connects. Only a URL sets the secret, the namespace and the options."""

    addresses: tuple[Address, ...]
    secret: str | None = attrs.field(default=None, repr=False)
    namespace: str | None = None
    options: Mapping[str, str] = attrs.field(factory=dict, repr=False)


def redact(text: str) -> str:
    """Mask the parts of an address or URL that could hold a secret."""
    scheme = re.match(r"[^:@]*://", text)
    start = scheme.end() if scheme else 0
    _, at, rest = text[start:].rpartition("@")
    if scheme:
        rest = re.sub(r"(?s)(^:|\?).*", r"\1***", rest)
    return text[:start] + ("***@" if at else "") + rest


def _invalid(error: _Error, option: str, value: object, expected: str) -> DynacacheError:
    shown = repr(redact(value)) if isinstance(value, str) else redact(repr(value))
    return error(f"{option}: got {shown:.120}, expected {expected}")


def format_address(host: str, port: int) -> str:
    """Return ``host:port``, with an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def bracket_ipv6(text: str) -> str:
    """Turn ``::1:7400`` into ``[::1]:7400``. Seeds may be written that way."""
    host, _, port = text.rpartition(":")
    return f"[{host}]:{port}" if ":" in host and port.isdecimal() and _is_host(host) else text


def _is_host(host: str) -> bool:
    try:
        if ":" in host or re.fullmatch(r"[1-9][0-9]*|[0-9]+(\.[0-9]+){3,}", host):
            ipaddress.ip_address(host)
            return True
        return len(host) <= 254 and re.fullmatch(rb"[\w.-]+", host.encode("idna")) is not None
    except ValueError:
        return False


def parse_host(text: object, option: str, error: _Error = InvalidOption) -> str:
    """Return a host name or IP address without brackets. The name is not looked up."""
    host = text.strip() if isinstance(text, str) else ""
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    if not _is_host(host):
        raise _invalid(error, option, text, "a host name or IP address, without a port")
    return host


def parse_address(text: object, option: str, error: _Error = InvalidOption) -> Address:
    """Parse exactly one address."""
    addresses = parse_addresses(text, option, error)
    if len(addresses) > 1:
        raise _invalid(error, option, text, "a single address")
    return addresses[0]


def parse_addresses(value: object, option: str, error: _Error = InvalidOption) -> tuple[Address, ...]:
    """Parse addresses as `parse_target` does, for options that have no use for a URL's other parts."""
    target = parse_target(value, option, error)
    if target != Target(target.addresses):
        raise _invalid(error, option, value, "addresses without a secret, namespace or options")
    return target.addresses


def parse_target(value: object, option: str, error: _Error = InvalidOption) -> Target:
    """Parse a string, or several, of ``host[:port]`` addresses or URLs, separated by commas or white space.

    The result has at least one address, in the order given and without duplicates.
    """
    texts = value if isinstance(value, Iterable) and not isinstance(value, str | bytes) else [value]
    addresses: list[Address] = []
    settings = nothing = Target(())
    for text in texts:
        if not isinstance(text, str):
            raise _invalid(error, option, text, f"a string such as '127.0.0.1:{DEFAULT_PORT}'")
        for part in re.split(rf"(?i)[,\s](?={_SCHEME})", text):
            if "://" not in part and "@" not in part:
                addresses += _address_list(part, part, option, error)
                continue
            url = _url(part.strip().rstrip(","), option, error)
            addresses += url.addresses
            own = attrs.evolve(url, addresses=())
            if own != nothing:
                if settings not in (nothing, own):
                    raise error(f"{option}: the URLs differ in their secret, namespace or options")
                settings = own
    if not addresses:
        raise _invalid(error, option, value, "host:port")
    return attrs.evolve(settings, addresses=tuple(dict.fromkeys(addresses)))


def _address_list(text: str, source: str, option: str, error: _Error) -> list[Address]:
    """Errors quote `source`, the whole URL, because a fragment of it cannot be redacted."""
    addresses = []
    for word in text.replace(",", " ").split():
        match = re.fullmatch(r"\[(.*)\](?::(.*))?", word) or re.fullmatch(r"([^:]*):([^:]*)", word)
        host, port = match.groups() if match else (word, None)
        shown = word if source == text else source
        if not _is_host(host):
            raise _invalid(error, option, shown, "host:port with a valid host name or IP address (IPv6: [::1]:7400)")
        if port is not None and not (re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) <= 65_535):
            raise _invalid(error, option, shown, "host:port with a port from 1 to 65535")
        addresses.append((host, DEFAULT_PORT if port is None else int(port)))
    return addresses


def _url(text: str, option: str, error: _Error) -> Target:
    # Splitting at the last "@" first lets a pasted base64 secret keep its "/" and "+".
    credentials, _, rest = text[len(_SCHEME) :].rpartition("@")
    if credentials.startswith(_TOKEN_PREFIX):  # any other word without a colon may be meant as a user name
        credentials = f":{credentials}"
    rest, _, query = rest.partition("?")
    hosts, _, path = rest.partition("/")
    pairs = [pair.partition("=") for pair in query.split("&") if pair]
    if not text.lower().startswith(_SCHEME) or credentials[:1] not in ("", ":") or not all(pair[1] for pair in pairs):
        raise _invalid(error, option, text, f"host:port or {_URL_FORM}")
    try:
        return Target(
            tuple(_address_list(hosts.replace("%25", "%"), text, option, error)),
            unquote(credentials[1:], errors="strict") or None,
            unquote(path.removesuffix("/"), errors="strict") or None,
            {unquote(name, errors="strict"): unquote(value, errors="strict") for name, _, value in pairs},
        )
    except UnicodeDecodeError:
        raise _invalid(error, option, text, "percent-encoded UTF-8 (write % as %25)") from None


def parse_size(value: object, option: str, error: _Error = InvalidOption) -> int:
    """Return bytes. ``k``, ``M``, ``GB`` are powers of 1000 and ``Ki``, ``Mi``, ``GiB`` powers of 1024, in any case."""
    if type(value) is int and value >= 0:
        return value
    text = value.strip().lower() if isinstance(value, str) else ""
    match = re.fullmatch(rf"\+?({_NUMBER})\s*([kmgt]i?|)(?:b|bytes?)?", text)
    if match is None:
        raise _invalid(error, option, value, "bytes or a size such as 512MiB or 2GB")
    if not match[2] and Fraction(match[1]).denominator != 1:
        raise _invalid(error, option, value, "whole bytes or a size such as 1.5GiB")
    return int(Fraction(match[1]) * _BYTES[match[2]])


def parse_duration(value: object, option: str, error: _Error = InvalidOption) -> float:
    """Return the seconds of a number, a timedelta or a string such as ``90``, ``250ms``, ``1h30m`` or ``inf``.

    The caller checks the range: the result may be negative or infinite, but is never NaN.
    """
    seconds = _duration(value, 1000)
    if math.isnan(seconds):
        raise _invalid(error, option, value, "seconds or a duration such as 250ms, 10m or 1h30m")
    return seconds


def parse_duration_ms(value: object, option: str, error: _Error = InvalidOption) -> int:
    """Like `parse_duration` for an option in whole milliseconds. A number without a unit is milliseconds."""
    milliseconds = _duration(value, 1)
    if not milliseconds.is_integer():
        raise _invalid(error, option, value, "whole milliseconds or a duration such as 250ms, 10m or 1h30m")
    return int(milliseconds)


def _duration(value: object, unit_ms: int) -> float:
    """Return the duration in the given unit, or NaN if it is none."""
    if isinstance(value, timedelta):
        return value / timedelta(milliseconds=unit_ms)
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return math.nan
    try:
        return float(value)
    except OverflowError:
        return math.nan
    except ValueError:
        text = str(value).strip().lower()
    term = rf"({_NUMBER})\s*([a-z]+)\s*"
    terms = re.findall(term, text) if re.fullmatch(rf"(?:{term}){{1,6}}", text) else []
    if not terms or any(unit not in _MILLISECONDS for _, unit in terms):
        return math.nan
    return float(sum(Fraction(number) * _MILLISECONDS[unit] for number, unit in terms) / unit_ms)


def parse_level(value: object, option: str, error: _Error = InvalidOption) -> Level:
    """Return the consistency level of a name in any case, such as ``QUORUM`` or ``strict-quorum``."""
    if isinstance(value, Level):
        return value
    name = re.sub(r"[- ]", "_", value.strip().upper()) if isinstance(value, str) else ""
    if name not in Level.__members__:
        raise _invalid(error, option, value, f"one of {', '.join(map(str, Level))}")
    return Level[name]


def parse_bool(value: object, option: str, error: _Error = InvalidOption) -> bool:
    """Parse true/false, yes/no, on/off or 1/0, in any case."""
    found = _BOOLEANS.get(value.strip().lower()) if isinstance(value, str) else value
    if not isinstance(found, bool):
        raise _invalid(error, option, value, "true or false")
    return found
