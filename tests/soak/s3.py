"""A small S3 client for servers on this machine."""

import hashlib
import hmac
import http.client
import time
from dataclasses import dataclass, field
from urllib.parse import quote
from xml.etree import ElementTree

HOST = "127.0.0.1"
# A node closes idle connections.
IDLE_SECONDS_MAX = 10
# Access key, secret and region for a node that has no users.
ANONYMOUS = ("anonymous", "anonymous", "us-east-1")


@dataclass
class Answer:
    """The status is 0 if no answer has arrived."""

    status: int
    body: bytes
    headers: dict[str, str] = field(default_factory=dict)

    def texts(self, tag: str) -> list[str]:
        """Returns the text of each XML element with this name."""
        return [element.text or "" for element in ElementTree.fromstring(self.body).iterfind(f".//{{*}}{tag}")]


class Connection:
    """Without a key, requests are not signed."""

    def __init__(self, port: int, key: tuple[str, str, str] | None = ANONYMOUS) -> None:
        self._key = key
        self._host = f"{HOST}:{port}"
        self._connection = http.client.HTTPConnection(HOST, port, timeout=60)
        self._used = 0.0

    def call(self, method: str, path: str, query: dict[str, str], body: bytes, headers: dict[str, str]) -> Answer:
        if time.monotonic() - self._used > IDLE_SECONDS_MAX:
            self._connection.close()
        parameters = "&".join(f"{name}={quote(text, safe='')}" for name, text in sorted(query.items()))
        try:
            signed = self._signed_headers(method, path, parameters)
            self._connection.request(method, f"{path}?{parameters}".rstrip("?"), body, headers | signed)
            reply = self._connection.getresponse()
            answer = Answer(reply.status, reply.read(), {name.lower(): text for name, text in reply.getheaders()})
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            return Answer(0, repr(error).encode())
        self._used = time.monotonic()
        # The completion of an upload may fail after its status was sent.
        if method == "POST" and answer.status == 200 and b"<Error>" in answer.body:
            answer.status = 500
        return answer

    def close(self) -> None:
        self._connection.close()

    def _signed_headers(self, method: str, path: str, parameters: str) -> dict[str, str]:
        if self._key is None:
            return {}
        access, secret, region = self._key
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self._host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names = ";".join(headers)
        scope = f"{now[:8]}/{region}/s3/aws4_request"
        lines = [f"{name}:{text}" for name, text in headers.items()]
        request = "\n".join([method, path, parameters, *lines, "", names, "UNSIGNED-PAYLOAD"])
        signed = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
        key = f"AWS4{secret}".encode()
        for part in [*scope.split("/"), signed]:
            key = hmac.digest(key, part.encode(), "sha256")
        credential = f"Credential={access}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {credential}"}
