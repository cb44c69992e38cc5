"""`dynacache publish` and `dynacache listen`."""

import json
import sys
import time
from typing import Annotated, Any

from cyclopts import Parameter

from dynacache.cli.command import Context, key_command
from dynacache.cli.commands.keys import value_to_store
from dynacache.cli.commands.scan import describe_loss
from dynacache.cli.members import warn_of_missing_addresses
from dynacache.cli.options import DURATION, FILE_OR_STREAM, Flag, check_minimum, encode_key
from dynacache.cli.output import Result, format_key, format_value, jsonable, plural
from dynacache.errors import ProtocolError

_Patterns = Annotated[tuple[str, ...], Parameter(negative=(), show_default=False)]
_POLL_S = 0.5


@key_command
def publish(
    context: Context,
    channel: str,
    value: str | None = None,
    *,
    json: Flag = False,
    raw_file: Annotated[str | None, FILE_OR_STREAM] = None,
) -> Result:
    """Send a message to the subscribers of a channel.

    Parameters
    ----------
    value
        The string to send.
    json
        Parse VALUE as JSON, to send a number, list or object.
    raw_file
        Send the bytes of this file instead of VALUE; - for standard input.
    """
    receivers = context.client.publish(encode_key(channel), value_to_store(value, json, raw_file))
    return Result({"channel": channel, "receivers": receivers}, text=f"sent to {plural(receivers, 'subscriber')}")


@key_command
def listen(
    context: Context,
    channels: _Patterns = (),
    /,
    *,
    pattern: _Patterns = (),
    limit: int = 0,
    seconds: Annotated[float | None, DURATION] = None,
) -> Result:
    """Print the messages of channels as they arrive, one per line.

    With `--output json`, prints one document per line and the totals last.

    Parameters
    ----------
    channels
        The channels to subscribe to.
    pattern
        Also subscribe to the channels that match this glob pattern; repeatable.
    limit
        Stop after this many messages; 0 for no limit.
    seconds
        Stop after this long.
    """
    check_minimum("--limit", limit, 0)
    warn_of_missing_addresses(context)
    count = lost = 0
    with context.client.listen(*map(encode_key, channels), patterns=list(map(encode_key, pattern))) as messages:
        if context.output != "json":
            print("listening", file=sys.stderr, flush=True)
        deadline_s = float("inf") if seconds is None else time.monotonic() + seconds
        while (not limit or count < limit) and (left_s := deadline_s - time.monotonic()) > 0:
            item: Any = messages.get(min(left_s, _POLL_S))
            if item is None:
                continue
            if hasattr(item, "channel"):
                count += 1
                record, text = _describe(item)
            else:
                lost += item.count or 0
                record, text = {"lost": item.count, "node": item.node}, describe_loss(item.node, item.count, "message")
            print(json.dumps(jsonable(record)) if context.output == "json" else text, flush=True)
    return Result({"messages": count, "lost": lost})


def _describe(message: Any) -> tuple[dict[str, Any], str]:
    """Return a message as a record and as one line, in which control characters are escaped."""
    try:
        record, text = {"data": message.data}, format_value(message.data)
    except ProtocolError as error:
        record = {"error": str(error)}
        text = f"({error})"
    line = f"{format_key(message.channel)}  {format_key(text.encode(errors='backslashreplace'))}"
    return {"channel": message.channel, **record}, line
