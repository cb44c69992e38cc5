"""Who may use this node: its secrets, tokens and certificates, as every listener sees them.

The rules are in `dynacache.core.security.rules`. A connection that a secret authenticated never reaches them.
"""

import hmac
import math
import ssl
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import attrs

from dynacache.common.entropy import monotonic_now
from dynacache.common.wire.credentials import is_token, token_id, verifier_of
from dynacache.common.wire.messages import DENIED, REPORT, TRACK
from dynacache.core.events import Message, Note
from dynacache.core.node import Node
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.core.security.rules import Rule, authorize, operation_of, require
from dynacache.errors import AuthenticationFailed, DynacacheError, NotReady, PermissionDenied, TlsFailed
from dynacache.server.rotation import Rotation

if TYPE_CHECKING:
    from dynacache.common.tls.identity import NodeTls
    from dynacache.common.tls.session import TlsSession


FAILURES_PER_S: Final = 20
"""The most log lines per second for one kind of failure. The next line counts those suppressed."""


def secret_grant(secret: str, name: str = "cluster secret") -> Grant:
    """Return the grant of a secret."""
    return Grant(name, TokenRole.ADMIN, verifier_of(secret), is_root=True)


@attrs.define
class _Budget:
    until_s: float = -math.inf
    left: int = 0
    suppressed: int = 0


@attrs.define(eq=False)
class Access:
    """The credentials of one node."""

    note: Callable[[Note], None]
    secrets: tuple[str, ...] = attrs.field(default=(), repr=False)
    """The cluster secret, then the others that are accepted during a rotation."""
    tls: "NodeTls | None" = None
    file_tokens: Sequence[Grant] = ()
    node: Node | None = None
    changed: list[Callable[[], None]] = attrs.field(factory=list, init=False)
    """Called after the secrets or the certificates have changed."""
    why_starting: Callable[[], str] = attrs.field(default=lambda: "this node has not joined a cluster yet", init=False)
    """Returns why there is no node yet."""
    on_withdrawal: Callable[[], None] = attrs.field(default=lambda: None, init=False)
    """Called as soon as a token has been revoked or changed."""
    has_comment_secret: bool = attrs.field(default=False, init=False)
    """One of the secrets is a comment line."""
    rejected: set[str] = attrs.field(factory=set, init=False)
    """The files whose current content is not in effect: ``secret``, ``tokens`` or ``certificate``."""
    counts: dict[str, int] = attrs.field(factory=lambda: {"authentication_failures": 0, "requests_denied": 0})
    rotation: Rotation = attrs.field(factory=Rotation, init=False)
    _roots: list[Grant] = attrs.field(factory=list, init=False)
    _budgets: dict[str, _Budget] = attrs.field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.apply()

    @property
    def is_open(self) -> bool:
        """Whether clients need no credential."""
        return not self.secrets

    @property
    def secret(self) -> str | None:
        """The secret that this node presents."""
        return self.secrets[0] if self.secrets else None

    @property
    def outbound(self) -> ssl.SSLContext | None:
        """The context for connections to other nodes; None if those are plain."""
        return None if self.tls is None or self.tls.settings.mode == "accept" else self.tls.client

    def apply(self) -> None:
        """Put the current attributes into effect."""
        self._roots = [secret_grant(secret) for secret in self.secrets]
        self.rotation.follow(self._roots[1:])
        if self.node is not None:
            self.node.token_admin.tokens.on_withdrawal = self.on_withdrawal
            self.node.token_admin.tokens.set_file(self.file_tokens)
            self.node.members.swim.set_keyring(
                [secret.encode() for secret in self.secrets], encrypt=bool(self.outbound)
            )
        for listener in self.changed:
            listener()

    def figures(self) -> dict[str, float]:
        """Return the counts of failures, the state of the files, and the chain's expiry (0 without TLS)."""
        return {
            **self.counts,
            "accepted_secrets": len(self.rotation.accepted),
            "certificate_expiry_s": self.tls.expires_s if self.tls else 0,
            "secret_guessable": int(self.has_comment_secret),
            "credential_files_rejected": len(self.rejected),
            **{f"rejected_{what}": int(what in self.rejected) for what in ("secret", "tokens", "certificate")},
        }

    def authenticate(self, credential: str | bytes, address: str, secrets: Sequence[str] | None = None) -> Grant:
        """Return the grant of a token, or of one of ``secrets`` (by default the cluster's).

        Raises AuthenticationFailed, which is logged, or NotReady.
        """
        text = credential if isinstance(credential, str) else credential.decode(errors="surrogateescape")
        verifier = verifier_of(text)
        try:
            for grant in self._roots if secrets is None else map(secret_grant, secrets):
                if hmac.compare_digest(verifier, grant.verifier):
                    self.rotation.note_login(grant, address.rpartition(":")[0].strip("[]"), monotonic_now())
                    return grant
            if is_token(text) and hmac.compare_digest(verifier, (grant := self.find(token_id(verifier))).verifier):
                return grant
            raise AuthenticationFailed("wrong or missing secret or token")
        except AuthenticationFailed as error:
            self.refused(error, address)
            raise

    def find(self, token: str) -> Grant:
        """Return the grant of the token with this id. Raises AuthenticationFailed or NotReady."""
        if self.node is None:
            raise NotReady(self.why_starting())
        admin = self.node.token_admin
        if (grant := admin.tokens.valid.get(token)) is not None:
            return grant
        if admin.tokens.is_revoked(token):
            raise AuthenticationFailed(f"token {token} has been revoked")
        if not admin.is_synced:
            raise NotReady("this node has not received the cluster's tokens yet")
        raise AuthenticationFailed(f"token {token} is unknown to this cluster")

    def is_valid(self, grant: Grant) -> bool:
        """Return whether a credential still has these rights."""
        if grant.is_root:
            return grant in self._roots
        return self.node is not None and self.node.token_admin.tokens.valid.get(grant.id) is grant

    def revocation(self, grant: Grant) -> AuthenticationFailed:
        """Return the error for a grant that is no longer valid."""
        if grant.is_root:
            return AuthenticationFailed("the cluster secret of this connection is no longer accepted")
        return AuthenticationFailed(f"token {grant.id} has been revoked or changed")

    def withdrawal(self, grant: Grant | None, session: "TlsSession | None" = None) -> AuthenticationFailed | None:
        """Return why an open connection has lost its access, if it has."""
        if grant is not None and not self.is_valid(grant):
            return self.revocation(grant)
        if session is not None and self.tls is not None and not self.tls.still_trusts(session):
            return TlsFailed("TLS: an authority was removed since this connection's certificate was verified")
        return None

    def check(self, grant: Grant, message: Message, address: str) -> None:
        """Raise PermissionDenied or AuthenticationFailed unless a credential may send this message."""
        if not self.is_valid(grant):
            raise self.revocation(grant)
        if not grant.is_root:
            try:
                authorize(grant, message, self._may_use)
            except PermissionDenied:
                self._denied(grant, operation_of(message), address)
                raise

    def allows(self, grant: Grant, message: Message) -> bool:
        """Return whether a token may send this message. A denial is not logged."""
        try:
            authorize(grant, message, self._may_use)
        except PermissionDenied:
            return False
        return self.is_valid(grant)

    def check_rule(self, grant: Grant, rule: Rule | None, operation: str, address: str) -> None:
        """Raise PermissionDenied unless a credential meets the rule of a route."""
        if not grant.is_root:
            try:
                require(grant, rule, operation)
            except PermissionDenied:
                self._denied(grant, operation, address)
                raise

    def screen(self, grant: Grant, messages: list[Message], address: str) -> list[Message]:
        """Replace each message that a token may not send by a DENIED, which the node answers with the error.

        A TRACK or REPORT gets the grant as a further field, so that the node can leave out other keys.
        """
        is_valid = self.is_valid(grant)
        may_use = self._may_use
        for position, message in enumerate(messages):
            try:
                if not is_valid:
                    raise self.revocation(grant)
                authorize(grant, message, may_use)
                if message[0] == TRACK and not grant.is_unlimited:
                    messages[position] = [*message[:3], grant]
                elif message[0] == REPORT and not grant.is_unlimited:
                    argument = message[3] if len(message) > 3 else None
                    messages[position] = [*message[:3], argument, grant]
            except DynacacheError as error:
                if is_valid:
                    self._denied(grant, operation_of(message), address)
                messages[position] = [DENIED, message[1] if len(message) > 1 else None, error.code, str(error)]
        # An error with id 0, which a STAMP has, would close the connection before its requests are answered.
        return messages if is_valid else [message for message in messages if message[1] != 0]

    def refused(self, error: DynacacheError, address: str) -> None:
        """Log that a connection or a login was refused."""
        is_login = isinstance(error, AuthenticationFailed)
        self.counts["authentication_failures"] += is_login
        fields = {"error": type(error).__name__, "text": str(error), "address": address}
        is_expected = isinstance(error, NotReady)  # this node is starting or stopping
        self._log(Note("connection.refused", fields, "info" if is_expected else "warning"))

    def _denied(self, grant: Grant, operation: str, address: str) -> None:
        self.counts["requests_denied"] += 1
        fields = {"by": grant.name, "token_id": grant.id, "operation": operation, "address": address}
        self._log(Note("access.denied", fields, "warning"))

    def _log(self, note: Note) -> None:
        """Rate-limited, so that a flood of failures cannot displace other log lines."""
        budget = self._budgets.setdefault(note.fields.get("error", ""), _Budget())
        now_s = monotonic_now()
        if now_s >= budget.until_s:
            budget.until_s = now_s + 1
            budget.left = FAILURES_PER_S
        if not budget.left:
            budget.suppressed += 1
            return
        if budget.suppressed:
            note.fields["suppressed"] = budget.suppressed
        budget.left = budget.left - 1
        budget.suppressed = 0
        self.note(note)

    def _may_use(self, grant: Grant, number: int) -> bool:
        return self.node is None or grant.is_unlimited or self.node.push.is_within(grant, number)
