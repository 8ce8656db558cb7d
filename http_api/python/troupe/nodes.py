"""Sends one attempt at a request to one node, and moves to another node when that one fails."""

import http.client
import ipaddress
import os
import ssl
import threading
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

from .calls import check_cancelled, interruptible
from .choice import Choice
from .encoding import Json, loads
from .errors import Refused
from .probe import Probe

DEFAULT_PORT = 20180
CONNECT_TIMEOUT = 3.0
# A node's own report of a timeout says more than silence, so the socket waits this much longer.
GRACE = 2.0
# Nodes close idle connections after 15 s. A request that races with that has an unknown outcome.
MAX_IDLE = 5.0


class NoReply(Exception):
    """An attempt got no reply from Troupe. Unless `was_sent`, it cannot have had an effect."""

    def __init__(self, message: str, was_sent: bool) -> None:
        super().__init__(message)
        self.was_sent = was_sent


class _NearerNode(Exception):
    """Leaves a stream in such a way that its connection is closed, and its node is not blamed."""


def tls_context(certs: Path | None) -> ssl.SSLContext:
    """Trusts the folder's ca.crt, or else the system's authorities. Presents client.crt if it exists."""
    if certs is None:
        return ssl.create_default_context()
    context = ssl.create_default_context(cadata=(certs / "ca.crt").read_text())
    if (certs / "client.crt").exists():
        context.load_cert_chain(certs / "client.crt", certs / "client.key")
    return context


def _is_loopback(host: str) -> bool:
    """Names other than `localhost` do not count, because they could resolve to anything."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


class Node:
    """A node's address and idle connections."""

    def __init__(self, url: str, certs: Path | None, has_token: bool = False) -> None:
        has_scheme = "://" in url
        parts = urlsplit(url if has_scheme else f"{'https' if certs else 'http'}://{url}")
        # The message leaves out such a URL, which may hold a secret.
        if "@" in parts.netloc or parts.query:
            raise ValueError("a node's address cannot have a user, a password or a query")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is not a node's address, such as http://127.0.0.1:{DEFAULT_PORT}")
        if parts.scheme == "http" and certs:
            raise ValueError(f"{url} is not encrypted; use https://, or remove `certs` and TROUPE_CERTS")
        if parts.scheme == "http" and has_token and not _is_loopback(parts.hostname):
            advice = "to send a token, set `certs` or TROUPE_CERTS to a directory that holds ca.crt"
            raise ValueError(f"{url} is not encrypted; {advice}")
        self.url = url
        self.base = parts.path.rstrip("/")
        self._host = parts.hostname
        self._port = parts.port or ({"http": 80, "https": 443}[parts.scheme] if has_scheme else DEFAULT_PORT)
        self._tls = tls_context(certs) if parts.scheme == "https" else None
        self._mutex = threading.Lock()
        self._idle: list[tuple[http.client.HTTPConnection, float, int]] = []

    def connection(self, timeout: float) -> http.client.HTTPConnection:
        """Returns an open connection, which only the caller uses."""
        with self._mutex:
            while self._idle:
                connection, since, process = self._idle.pop()
                # After a fork, two processes would read each other's replies.
                if time.monotonic() - since < MAX_IDLE and process == os.getpid():
                    connection.sock.settimeout(timeout)
                    return connection
                connection.close()
        patience = min(timeout, CONNECT_TIMEOUT)
        if self._tls:
            connection = http.client.HTTPSConnection(self._host, self._port, timeout=patience, context=self._tls)
        else:
            connection = http.client.HTTPConnection(self._host, self._port, timeout=patience)
        connection.connect()
        connection.sock.settimeout(timeout)
        return connection

    def new_probe(self) -> Probe:
        return Probe(self._host, self._port, self.base, self._tls)

    def keep(self, connection: http.client.HTTPConnection) -> None:
        with self._mutex:
            self._idle.append((connection, time.monotonic(), os.getpid()))

    def close(self) -> None:
        with self._mutex:
            while self._idle:
                self._idle.pop()[0].close()


class Nodes:
    """The nodes of a cluster. All requests go to one of them until it fails, or a nearer one is healthy."""

    def __init__(self, urls: Sequence[str], token: str | None, certs: Path | None) -> None:
        if not urls:
            raise ValueError("give the address of at least one node")
        self._nodes = [Node(url.strip(), certs, bool(token)) for url in urls]
        self._choice = Choice([node.new_probe for node in self._nodes])
        self._last_used = 0
        self._headers = {"Content-Type": "application/json"}
        if token:
            # The error of `http.client` would quote the token.
            if not (token.strip().isascii() and token.strip().isprintable()):
                raise ValueError("the token contains invalid characters")
            self._headers["Authorization"] = f"Bearer {token.strip()}"

    def send(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str], timeout: float, decimals: bool = False
    ) -> Json:
        """Returns the reply. Raises `NoReply`, or `Refused` for any problem, whatever its outcome."""
        with self._exchange(self._pick(), method, path, body, headers, timeout) as response:
            # A reply that breaks off within its headers also reads as empty, but has no length.
            return {} if response.length == 0 else _parse(response.read(), decimals)

    def stream(self, path: str, timeout: float) -> Generator[Json]:
        """Yields the lines of an endless reply, and `{}` for an empty line.

        Ends by raising, like `send`. Returns only if the stream should be opened again on a nearer node.
        """
        index = self._pick()
        with suppress(_NearerNode), self._exchange(index, "GET", path, None, {}, timeout) as response:
            while (line := response.readline()).endswith(b"\n"):
                event = _parse(line.strip() or b"{}")
                if "error" in event:
                    raise Refused(event["error"])
                yield event
                if self._choice.is_far(index):
                    raise _NearerNode
            raise ConnectionError("the stream ended")

    def close(self) -> None:
        self._choice.close()
        for node in self._nodes:
            node.close()

    def _pick(self) -> int:
        index, previous = self._choice.pick(), self._last_used
        if index != previous:
            self._last_used = index
            self._nodes[previous].close()
        return index

    @contextmanager
    def _exchange(
        self, index: int, method: str, path: str, body: bytes | None, headers: dict[str, str], timeout: float
    ) -> Iterator[http.client.HTTPResponse]:
        check_cancelled()
        node, connection = self._nodes[index], None
        headers = {**self._headers, **headers, "Kv-Timeout": f"{max(1, round(timeout * 1000))}ms"}
        try:
            connection = node.connection(timeout + GRACE)
            with interruptible(connection.sock):
                # A node refuses a body that is too large without reading it, but its reply may have arrived.
                with suppress(ConnectionError, ssl.SSLEOFError):
                    connection.request(method, node.base + path, body, headers)
                response = connection.getresponse()
            with closing(response):
                if response.status >= 300:
                    raise _refusal(response)
                yield response
            if not response.will_close:
                node.keep(connection)
                connection = None
        except http.client.InvalidURL as error:
            raise ValueError(f"{path!r} must be percent-encoded") from error
        except (OSError, http.client.HTTPException) as error:
            self._leave(index)
            raise NoReply(f"{node.url}: {error}", was_sent=connection is not None) from error
        except Refused as refused:
            if refused.problem["status"] >= 500:
                self._leave(index)
            raise
        finally:
            if connection:
                connection.close()

    def _leave(self, index: int) -> None:
        self._nodes[index].close()
        self._choice.leave(index)


def _parse(text: bytes, decimals: bool = False) -> Json:
    try:
        reply: Json = loads(text, decimals=decimals)
    except ValueError as error:
        raise http.client.HTTPException(f"the reply is not JSON: {text[:80]!r}") from error
    return reply


def _refusal(response: http.client.HTTPResponse) -> Exception:
    if response.headers.get_content_type() == "application/problem+json":
        return Refused(_parse(response.read()))
    # A proxy's error says nothing about what the node did.
    return http.client.HTTPException(f"status {response.status} {response.reason}")
