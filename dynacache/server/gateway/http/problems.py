"""Errors as RFC 9457 problem documents."""

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from dynacache import errors
from dynacache.common.wire.limits import BODY_REMEDY
from dynacache.server.gateway.http.messages import Response, json_response

MEDIA_TYPE: Final = "application/problem+json"
SCHEMA: Final = {
    "type": "object",
    "required": ["title", "status", "error", "detail", "may_have_applied"],
    "properties": {
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "error": {"type": "string", "description": "The kind of error, such as NotEnoughReplicas."},
        "detail": {"type": "string"},
        "may_have_applied": {"type": "boolean", "description": "False if nothing was changed."},
        "reason": {"type": "string", "description": "Why a key was not found."},
    },
}
_STATUSES: Final[dict[type, int]] = {
    errors.WrongType: 409,
    errors.TooManySiblings: 409,
    errors.ConditionFailed: 412,
    errors.FrameTooLarge: 413,
    errors.PermissionDenied: 403,
    errors.RequestError: 400,
    errors.UnavailableError: 503,
    errors.UncertainError: 504,
    errors.DynacacheError: 502,
}


class Problem(Exception):
    """An error response. ``error`` names the kind of error for programs, and ``members`` extend the document."""

    def __init__(
        self,
        status: int,
        error: str,
        detail: str,
        *,
        may_have_applied: bool = False,
        headers: Mapping[str, str] | None = None,
        **members: object,
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.headers = {
            "content-type": MEDIA_TYPE,
            **({"retry-after": "1"} if status == 503 else {}),
            **(headers or {}),
        }
        self.document = {
            "title": HTTPStatus(status).phrase,
            "status": status,
            "error": error,
            "detail": detail,
            "may_have_applied": may_have_applied,
            **members,
        }

    def response(self) -> Response:
        """Return the response that reports this problem."""
        return json_response(self.document, self.status, self.headers)


class BodyTooLarge(Problem):
    """A request's body exceeds the limit of its route."""

    def __init__(self, limit_bytes: int) -> None:
        remedy = BODY_REMEDY if limit_bytes else "this route takes none"
        detail = f"the request body is larger than the limit of {limit_bytes} bytes; {remedy}"
        super().__init__(413, "BodyTooLarge", detail)


def drop_frames(error: BaseException | None) -> None:
    """Remove the tracebacks of a handled error and its causes. One that was kept and then raised is in a cycle."""
    while error is not None:
        error.__traceback__ = None
        error = error.__cause__ or error.__context__


def problem_of(error: errors.DynacacheError, *, is_write: bool, is_partial: bool = False) -> Problem:
    """Return the problem for an error of the client or the node. ``is_partial``: other writes succeeded."""
    status = next(_STATUSES[kind] for kind in type(error).__mro__ if kind in _STATUSES)
    # A 502 is a reply that makes no sense, which proves nothing.
    may_have_applied = is_partial or (is_write and status in (502, 504))
    return Problem(status, type(error).__name__, str(error), may_have_applied=may_have_applied)
