"""Names a refused command and the reason for operators. An error's text can quote arguments, so it is not kept."""

import re
from collections.abc import Sequence
from typing import Final

from dynacache.common.wire.limits import is_size_refusal
from dynacache.core.observability.refused_commands import Refusal, escaped
from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.table import COMMANDS, name_in, why_unsupported

_UNSUPPORTED_IN_SCRIPT: Final = re.compile(rb"unknown command '(\w{1,32})': [^:]+ script: ")


def count_refused(client: Client, words: Sequence[bytes], error: CommandError) -> None:
    """Count a command that has failed without any request.

    Only ``ERR`` is named. Other prefixes, such as ``NOSCRIPT`` and ``MOVED``, tell a client what to do next. Sizes have
    their own report, and a client that has not authenticated must not fill the table.
    """
    if error.is_expected:
        return
    client.shared.count_refused(client.namespace)
    if words and client.is_authenticated and error.text.startswith("ERR ") and not is_size_refusal(error.text):
        name = name_in(words)
        _report(client, name, _reason(name, error))


def count_refused_in_script(client: Client, error: bytes) -> None:
    """Name the unsupported command that has ended a script, if any. Its coordinator has sent only the encoded error."""
    found = _UNSUPPORTED_IN_SCRIPT.search(error)
    if found and (reason := why_unsupported(found[1].upper())):
        _report(client, found[1].upper(), f"{reason}, and a script has called it")


def _reason(name: bytes, error: CommandError) -> str:
    if error.text.startswith("ERR wrong number of arguments"):
        return "wrong number of arguments"
    if name in COMMANDS:
        return "its arguments are invalid or unsupported, or the connection cannot use it"
    return why_unsupported(name) or "it is unknown or unsupported"


def _report(client: Client, name: bytes, reason: str) -> None:
    label = client.labels.get("name") or client.labels.get("lib-name")
    client_name = escaped(label.encode(errors="replace")) if label else ""
    client.shared.host.count_refused_command(Refusal(escaped(name), reason, client.address, client_name))
