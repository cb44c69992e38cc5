"""Where backups are kept: a folder, or a prefix in an S3 bucket. Each backup is a directory of files there.

A file appears whole or not at all, and is durable when ``put`` returns. Failures raise ``OSError``.
"""

import contextlib
import os
import re
import ssl
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import unquote, urlsplit

import attrs

from dynacache.cli.backup.uploads import Uploader, UploadRefused
from dynacache.common.text_files import read_text
from dynacache.errors import InvalidOption
from dynacache.server.syncing import sync

_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_CREDENTIALS = (
    ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
)
"""Each source of credentials, with the variables that it needs. Without one, obstore asks for the instance's role."""
_RETRIES: Any = {
    "retry_timeout": timedelta(minutes=1),
    "max_retries": 1_000,  # more than fit in the timeout
    "backoff": {"init_backoff": timedelta(milliseconds=100), "max_backoff": timedelta(seconds=5), "base": 2},
}
_TIMEOUT = timedelta(minutes=5)
_PROBE_TIMEOUT = timedelta(seconds=5)
_BAD_CERTIFICATE = re.compile(r"InvalidCertificate\(\s*(?:Other\w*\(\s*)*(\w*)")
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[\w\s+/=]*-----END CERTIFICATE-----", re.ASCII)


class Target(Protocol):
    """A place for backups."""

    def directories(self) -> list[str]:
        """Return the names of the directories."""
        ...

    def files(self, directory: str) -> list[str]:
        """Return the names of a directory's files."""
        ...

    def get(self, directory: str, name: str, limit_bytes: int) -> bytes | None:
        """Return at most the first ``limit_bytes`` of a file, or None if it does not exist."""
        ...

    def put(self, directory: str, name: str, content: bytes) -> None:
        """Write a file."""
        ...

    def delete(self, directory: str, name: str) -> None:
        """Delete a file, and the directory with its last file."""
        ...


@attrs.frozen
class Folder:
    """A local folder. Backups hold the cached data, so only their owner may read them."""

    path: Path

    def directories(self) -> list[str]:
        """Return the names of the directories."""
        return [each.name for each in self.path.iterdir() if each.is_dir()] if self.path.exists() else []

    def files(self, directory: str) -> list[str]:
        """Return the names of a directory's files."""
        folder = self.path / directory
        return [each.name for each in folder.iterdir()] if folder.is_dir() else []

    def get(self, directory: str, name: str, limit_bytes: int) -> bytes | None:
        """Return at most the first ``limit_bytes`` of a file, or None if it does not exist."""
        try:
            with (self.path / directory / name).open("rb") as file:
                return file.read(limit_bytes)
        except FileNotFoundError:
            return None

    def put(self, directory: str, name: str, content: bytes) -> None:
        """Write a file under a temporary name, sync it and rename it."""
        folder = self.path / directory
        if not folder.is_dir():
            missing = [each for each in (folder, *folder.parents) if not each.exists()]
            folder.mkdir(0o700, parents=True)
            for each in missing:
                _sync_folder(each.parent)
        temporary = folder / f"{name}.tmp"
        with open(temporary, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
            file.flush()
            sync(file.fileno())
        temporary.replace(folder / name)
        _sync_folder(folder)

    def delete(self, directory: str, name: str) -> None:
        """Delete a file, and the directory with its last file."""
        (self.path / directory / name).unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            (self.path / directory).rmdir()


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


@attrs.define
class Bucket:
    """A prefix in an S3 bucket, through an obstore ``store``."""

    url: str
    store: Any
    uploader: Uploader
    probe: Callable[[], object] | None = None
    """A request without retries, to send before the first. obstore would retry a bad certificate for a minute."""

    def directories(self) -> list[str]:
        """Return the names of the directories."""
        with self._translated():
            return [each.rpartition("/")[2] for each in self.store.list_with_delimiter()["common_prefixes"]]

    def files(self, directory: str) -> list[str]:
        """Return the names of a directory's files."""
        with self._translated():
            return [each["path"].rpartition("/")[2] for each in self.store.list_with_delimiter(directory)["objects"]]

    def get(self, directory: str, name: str, limit_bytes: int) -> bytes | None:
        """Return at most the first ``limit_bytes`` of a file, or None if it does not exist."""
        content = bytearray()
        with self._translated():
            try:
                for part in self.store.get(f"{directory}/{name}").stream():
                    content += part
                    if len(content) >= limit_bytes:
                        break
            except FileNotFoundError:
                return None
        return bytes(content[:limit_bytes])

    def put(self, directory: str, name: str, content: bytes) -> None:
        """Write a file."""
        with self._translated():
            self.uploader.put(f"{directory}/{name}", content)

    def delete(self, directory: str, name: str) -> None:
        """Delete a file. Some servers answer 404 if it is gone, as after a retry."""
        with self._translated(), contextlib.suppress(FileNotFoundError):
            self.store.delete(f"{directory}/{name}")

    @contextlib.contextmanager
    def _translated(self) -> Iterator[None]:
        """Reduce obstore's errors, which fill a screen, to the server's message or the first line."""
        from obstore.exceptions import BaseError

        try:
            self._check_certificate()
            yield
        except (BaseError, OSError) as error:
            attempts = error.errors if isinstance(error, UploadRefused) else [str(error)]
            reasons = dict.fromkeys(ascii(_reason(each))[1:-1][:400] for each in attempts)
            raise OSError(f"{self.url}: {'; '.join(reasons)}") from error

    def _check_certificate(self) -> None:
        from obstore.exceptions import BaseError

        try:
            if probe := self.probe:
                probe()
        except (BaseError, OSError) as error:
            if _BAD_CERTIFICATE.search(str(error)):
                raise
        self.probe = None


def _reason(error: str) -> str:
    if problem := _BAD_CERTIFICATE.search(error):
        return (
            f"the TLS certificate of the server was rejected ({problem[1]}); it must be current and name the host, and"
            " AWS_CA_BUNDLE must name the file of a private authority"
        )
    answer = re.search(r"<Code>(.*?)</Code>\s*<Message>(.*?)</Message>", error, re.DOTALL)
    return ": ".join(answer.groups()) if answer else error.partition("\n")[0]


def open_target(text: str, endpoint: str | None = None) -> Target:
    """Return the target for a path, a ``file://`` URL or an ``s3://`` URL. Raises ``InvalidOption``."""
    scheme = text.partition("://")[0].lower() if "://" in text else ""
    if scheme == "s3":
        return _open_bucket(text, endpoint)
    if scheme not in ("", "file") or not text.strip():
        raise InvalidOption(f"target: got {(scheme + '://') if scheme else text!r}, expected a folder or an s3:// URL")
    if not scheme and re.match(r"s3(:|//)|[a-z][a-z0-9+]+:[/\\]", text.strip(), re.IGNORECASE):
        raise InvalidOption("target: got a malformed URL, expected s3://BUCKET/PREFIX; begin such a folder with ./")
    if endpoint:
        raise InvalidOption(f"--endpoint applies only to an s3:// URL, but the target is the folder {text!r}")
    path = Path(unquote(urlsplit(text).path) if scheme else text).expanduser()
    if path.exists() and not path.is_dir():
        raise InvalidOption(f"target: {str(path)!r} is a file, expected a folder")
    return Folder(path)


def _open_bucket(url: str, endpoint: str | None) -> Bucket:
    bucket, _, prefix = url.partition("://")[2].partition("/")
    if not re.fullmatch(r"[\w.-]+", bucket, re.ASCII):
        raise InvalidOption("target: expected s3://BUCKET/PREFIX; give the server with --endpoint")
    _strip_variables()
    endpoint = endpoint or next(filter(None, map(os.environ.get, _ENDPOINTS)), None)
    settings: dict[str, Any] = {"disable_bulk_delete": True}  # not every server has DeleteObjects
    if endpoint:
        if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
            raise InvalidOption("--endpoint: expected a URL such as https://s3.example.com:9000")
        settings["endpoint"] = endpoint.rstrip("/")
        if "AWS_ENDPOINT_URL_S3" in os.environ:  # obstore prefers it to `endpoint`
            settings["aws_endpoint_url_s3"] = settings["endpoint"]
    _check_credentials(endpoint)
    try:
        from obstore.exceptions import BaseError
        from obstore.store import S3Store
    except ImportError as error:
        raise InvalidOption("s3:// targets need the package obstore: pip install 'dynacache[s3]'") from error
    uses_tls = not (endpoint and endpoint.startswith("http://"))
    options: Any = {"allow_http": bool(endpoint)}
    if uses_tls and (bundle := os.environ.get("AWS_CA_BUNDLE")):
        options["root_certificate"] = _read_authorities(Path(bundle).expanduser())

    def open_store(
        *, retries: bool = True, timeout: timedelta = _TIMEOUT, headers: dict[str, str] | None = None, **more: Any
    ) -> Any:
        return S3Store(
            bucket,
            prefix=prefix.strip("/") or None,
            client_options=options | {"timeout": timeout, "default_headers": headers or {}},
            retry_config=_RETRIES if retries else _RETRIES | {"max_retries": 0},
            **settings,
            **more,
        )

    def probe() -> None:
        open_store(retries=False, timeout=_PROBE_TIMEOUT).list_with_delimiter()

    try:
        store = open_store()
    except (BaseError, ValueError) as error:
        reason = str(error).partition("\n")[0]
        raise InvalidOption(f"target: cannot use {url!r}: {reason}") from error
    return Bucket(url, store, Uploader(open_store), probe if uses_tls else None)


def _strip_variables() -> None:
    """Drop empty variables, and the final newline of those made from files. obstore reads the environment by itself."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        if value := os.environ.pop(name).strip():
            os.environ[name] = value


def _read_authorities(path: Path) -> str:
    text = "\n".join(_CERTIFICATE.findall(read_text(path, f"AWS_CA_BUNDLE: cannot read {path}")))
    certificates = "".join(f"{line.strip()}\n" for line in text.splitlines() if line.strip())
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except (ssl.SSLError, ValueError):
        raise InvalidOption(f"AWS_CA_BUNDLE: expected certificates in PEM format in {path}") from None
    return certificates


def _check_credentials(endpoint: str | None) -> None:
    """Allow the instance's role only for Amazon S3, and only if no other source of credentials was meant."""
    is_set = os.environ.get
    if any(all(map(is_set, names)) for names in _CREDENTIALS):
        return
    for names in _CREDENTIALS:
        if given := next(filter(is_set, names), None):
            missing = next(name for name in names if not is_set(name))
            raise InvalidOption(f"incomplete S3 credentials: {given} is set, but {missing} is not")
    if endpoint:
        raise InvalidOption(f"no credentials for {endpoint}: set {' and '.join(_CREDENTIALS[0])}")
