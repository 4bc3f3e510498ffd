"""The parts of the two clients that never wait."""

import os
from collections.abc import Sequence
from typing import Self

from . import _native
from ._arguments import Content, Key, Metadata, Path, Seconds, Settings


class BaseClient:
    def __init__(
        self,
        endpoints: str | Sequence[str] = "127.0.0.1:7400",
        *,
        token: str | None = None,
        token_file: Path | None = None,
        tls_ca: Path | None = None,
        tls_cert: Path | None = None,
        tls_key: Path | None = None,
        timeout: Seconds | None = None,
    ) -> None:
        """Creates a client, which connects at its first call.

        `endpoints` has one or more nodes as `host:port`; the client finds the others. A closed store needs the token
        of a user. `tls_ca` is the file with the CA of the nodes, and turns on TLS. `timeout` limits each call with
        all its retries, and each piece of a file. By default, it is 10 seconds, and one more for each MiB.
        """
        if token is not None and token_file is not None:
            raise TypeError("give either `token` or `token_file`")
        addresses = endpoints if isinstance(endpoints, str) else ",".join(endpoints)
        # The files are read again after a fork, perhaps in another directory.
        token_file, tls_ca, tls_cert, tls_key = (
            None if path is None else os.path.abspath(path) for path in (token_file, tls_ca, tls_cert, tls_key)
        )
        self.__setstate__(Settings(addresses, token, token_file, tls_ca, tls_cert, tls_key, timeout))

    @classmethod
    def from_env(cls, *, timeout: Seconds | None = None) -> Self:
        """Creates a client from `KVCLIENT_ENDPOINTS`, and optionally from the files in `KVCLIENT_TOKEN_FILE`,
        `KVCLIENT_TLS_CA`, `KVCLIENT_TLS_CERT` and `KVCLIENT_TLS_KEY`."""
        endpoints, (token_file, ca, cert, key) = _native.settings_from_env()
        return cls(endpoints, token_file=token_file, tls_ca=ca, tls_cert=cert, tls_key=key, timeout=timeout)

    def __getstate__(self) -> Settings:
        return self._settings

    def __setstate__(self, settings: Settings) -> None:
        self._settings = settings
        self._connection = _native.Connection(settings)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._settings.endpoints!r})"


class BaseTransaction:
    def __init__(self, run: _native.Transaction) -> None:
        self._run = run

    def put(
        self,
        key: Key,
        value: Content,
        *,
        ttl: Seconds | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> None:
        """Sets a key to a value in memory."""
        self._run.put(key, value, ttl, content_type, metadata)

    def put_upload(
        self,
        upload: _native.Upload,
        *,
        ttl: Seconds | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> None:
        """Sets the key of an upload to its content. Stage it before the transaction, which may run several times."""
        self._run.put_upload(upload, ttl, content_type, metadata)

    def delete(self, key: Key) -> None:
        """Deletes a key."""
        self._run.delete(key)

    def discard(self) -> None:
        """Forgets the writes so far."""
        self._run.discard()
