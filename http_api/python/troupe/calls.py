"""Runs a blocking call in a thread of its own, which another thread can cancel.

As in asyncio, a cancellation is raised once, so that the call can still send the requests that clean up after it.
"""

import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress


class Cancelled(BaseException):
    """Unwinds a call that nobody waits for any longer."""


class Call[T](threading.Thread):
    """Starts at once. There is no pool, because watches and waits would use up any number of threads."""

    def __init__(self, function: Callable[[], T]) -> None:
        super().__init__(name="troupe-call", daemon=True)
        self.future: Future[T] = Future()
        # A running future cannot be cancelled, so it always gets the call's outcome.
        self.future.set_running_or_notify_cancel()
        self._function = function
        self._mutex = threading.Lock()
        self._is_cancelled = False
        self._socket: socket.socket | None = None
        self.start()

    def run(self) -> None:
        try:
            self.future.set_result(self._function())
        except BaseException as error:  # noqa: BLE001 - the future hands it to the caller
            self.future.set_exception(error)

    def cancel(self) -> None:
        """Hangs up on the request that is under way, and prevents the next."""
        with self._mutex, suppress(OSError):
            self._is_cancelled = True
            if self._socket:
                # The method of a TLS socket would also switch off its encryption, under the other thread.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def _use(self, sock: socket.socket | None) -> None:
        with self._mutex:
            if self._is_cancelled:
                self._is_cancelled, self._socket = False, None
                raise Cancelled
            self._socket = sock


def check_cancelled(sock: socket.socket | None = None) -> None:
    """Raises `Cancelled` if this thread is a cancelled `Call`. Otherwise, a later cancellation shuts `sock` down."""
    if isinstance(call := threading.current_thread(), Call):
        call._use(sock)


@contextmanager
def interruptible(sock: socket.socket) -> Iterator[None]:
    """Lets a cancellation end the block by shutting `sock` down. The block's own error then says nothing about the node."""
    check_cancelled(sock)
    try:
        yield
    finally:
        check_cancelled()
