"""Measures the round trip to one node and asks whether it is ready, in a thread that ends with the answer."""

import atexit
import http.client
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Iterable
from contextlib import closing, suppress
from dataclasses import dataclass

# Round trips that differ by no more than this count as equal. Nodes draw the same line between themselves.
NEAR = 0.010
SAMPLES = 5
TIMEOUT = 3.0
# Not every system can interrupt `connect`, so a probe checks this often whether it has been cancelled.
CONNECT_POLL = 0.02
# Nothing can interrupt the lookup of a name. A probe that is stuck in one ends when the lookup does.
STOP_TIMEOUT = 1.0
MAX_REPLY = 1 << 16


@dataclass(frozen=True)
class Measurement:
    round_trip: float | None
    """None if the node did not answer."""
    is_ready: bool
    jitter: float = 0
    """How much the samples differ. Busy threads in this process can add tens of milliseconds to each."""


class Probe(threading.Thread):
    """One measurement. It has its own connection and sends no token."""

    def __init__(self, host: str, port: int, base: str, tls: ssl.SSLContext | None) -> None:
        super().__init__(name=f"troupe-probe-{host}:{port}", daemon=True)
        self.result: Measurement | None = None
        """Stays None if the probe is cancelled."""
        self._host, self._port, self._base, self._tls = host, port, base, tls
        self._is_cancelled = False
        self._mutex = threading.RLock()
        # A duplicate of the connection's socket, which stays usable while TLS takes over the original.
        self._duplicate: socket.socket | None = None

    def run(self) -> None:
        try:
            result = self._measure()
        except (OSError, ValueError, http.client.HTTPException):
            result = Measurement(None, False)
        finally:
            self._replace_duplicate(None)
        if not self._is_cancelled:
            self.result = result

    def cancel(self) -> None:
        with self._mutex, suppress(OSError):
            self._is_cancelled = True
            if self._duplicate:
                self._duplicate.shutdown(socket.SHUT_RDWR)

    def _measure(self) -> Measurement:
        with closing(http.client.HTTPConnection(self._host, self._port)) as connection:
            samples = []
            # `/livez` does no work, whereas `/readyz` takes longer the more replicas the node has.
            for _ in range(SAMPLES):
                status, seconds = self._get(connection, "/livez")
                if status != 200:
                    return Measurement(None, False)
                samples.append(seconds)
                if seconds <= NEAR:
                    break
            # Load only ever adds to a round trip. The slowest sample is left out, because a packet may have been lost.
            samples = sorted(samples)[: SAMPLES - 1]
            return Measurement(samples[0], self._get(connection, "/readyz")[0] == 200, samples[-1] - samples[0])

    def _get(self, connection: http.client.HTTPConnection, path: str) -> tuple[int, float]:
        """Returns the status, and the time that the request took without connecting."""
        if connection.sock is None:
            connection.sock = self._connect()
            self._replace_duplicate(connection.sock.dup())
            self._check_cancelled()
            if self._tls:
                connection.sock = self._tls.wrap_socket(connection.sock, server_hostname=self._host)
        start = time.perf_counter()
        connection.request("GET", self._base + path)
        with closing(connection.getresponse()) as response:
            seconds = time.perf_counter() - start
            response.read(MAX_REPLY)
            return response.status, seconds

    def _connect(self) -> socket.socket:
        for family, kind, protocol, _, address in socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM):
            self._check_cancelled()
            with suppress(OSError), socket.socket(family, kind, protocol) as sock:
                sock.setblocking(False)
                with suppress(BlockingIOError):
                    sock.connect(address)
                self._wait_until_connected(sock)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.settimeout(TIMEOUT)
                return sock.dup()
        raise ConnectionError("no address accepts a connection")

    def _wait_until_connected(self, sock: socket.socket) -> None:
        deadline = time.perf_counter() + TIMEOUT
        with selectors.DefaultSelector() as selector:
            selector.register(sock, selectors.EVENT_WRITE)
            while not selector.select(CONNECT_POLL):
                self._check_cancelled()
                if time.perf_counter() > deadline:
                    raise TimeoutError
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise ConnectionError

    def _check_cancelled(self) -> None:
        if self._is_cancelled:
            raise ConnectionAbortedError

    def _replace_duplicate(self, duplicate: socket.socket | None) -> None:
        with self._mutex:
            if self._duplicate:
                self._duplicate.close()
            self._duplicate = duplicate


def stop(probes: Iterable[Probe]) -> None:
    """Cancels the probes, and waits until their threads and sockets are gone."""
    running = [probe for probe in probes if probe.is_alive()]
    for probe in running:
        probe.cancel()
    deadline = time.perf_counter() + STOP_TIMEOUT
    for probe in running:
        probe.join(max(0, deadline - time.perf_counter()))


# A thread that is still in the TLS library can crash the process while that library is unloaded.
@atexit.register
def stop_all() -> None:
    stop(thread for thread in threading.enumerate() if isinstance(thread, Probe))
