"""Locks. A lock is a key bound to a lease, which a thread keeps alive."""

import math
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from .encoding import Data, Json, duration
from .errors import Error, LockLost, Refused, TimedOut
from .retries import MAX_PAUSE, Backoff, Sender, log
from .transaction import Transaction

# These follow from the guarantees of leases in docs/using/transactions.md.
MIN_TTL = 6.0
MARGIN = 2.0
MAX_DRIFT = 0.1


def _now() -> float:
    """Reads a clock that, where possible, also runs while the machine is suspended."""
    boot_time = getattr(time, "CLOCK_BOOTTIME", None)
    return time.monotonic() if boot_time is None else time.clock_gettime(boot_time)


class Lease:
    """A lease that is kept alive until `end`."""

    def __init__(self, sender: Sender, ttl: float) -> None:
        self._ttl = ttl
        # A silent node must leave time to try another.
        timeout, attempt_timeout = min(sender.timeout, ttl / 3), min(sender.attempt_timeout, ttl / 6)
        self._sender = replace(sender, timeout=timeout, attempt_timeout=attempt_timeout)
        self._ended = threading.Event()
        self._renewed_at = _now()
        self.id: str = sender.repeatable("POST", "/v1/leases", {"ttl": duration(ttl)})["lease"]
        threading.Thread(target=self._keep_alive, name=f"troupe-lease-{self.id}", daemon=True).start()

    def is_certain(self) -> bool:
        return not self._ended.is_set() and _now() < self._renewed_at + self._ttl * (1 - MAX_DRIFT) - MARGIN

    def confirm(self, timeout: float) -> bool:
        """Returns whether the lease is alive, renewing it if that is in doubt."""
        backoff = Backoff(timeout)
        while not self.is_certain():
            if self._ended.is_set():
                return False
            if not backoff.wait():
                raise TimedOut(f"lease {self.id} could not be renewed within {timeout:g} s")
            self._renew()
        return True

    def end(self) -> None:
        """Revokes the lease. If that fails, it expires."""
        self._ended.set()
        with suppress(Error):
            self._sender.repeatable("DELETE", f"/v1/leases/{self.id}")

    def _keep_alive(self) -> None:
        while not self._ended.wait(max(MAX_PAUSE, self._renewed_at + self._ttl / 3 - _now())):
            self._renew()

    def _renew(self) -> None:
        # The lease counts from when the keepalive was sent, not from its reply.
        sent_at = _now()
        try:
            self._sender.repeatable("POST", f"/v1/leases/{self.id}/keepalive")
            self._renewed_at = max(self._renewed_at, sent_at)
        except Error as error:
            if isinstance(error, Refused) and error.code == "LEASE_NOT_FOUND":
                self._ended.set()
            elif not self._ended.is_set():
                log.warning("cannot renew lease %s: %s", self.id, error)


class Lock:
    """A lock that `Client.lock` has acquired. `token` is greater than that of every earlier holder."""

    def __init__(self, key: Data, token: int, lease: Lease) -> None:
        self.key = key
        self.token = token
        self._lease = lease

    @property
    def held(self) -> bool:
        """Whether the lease is certainly alive. False while renewals fail, and True again if one succeeds."""
        return self._lease.is_certain()

    @property
    def condition(self) -> Json:
        """A condition for `Client.txn`, which holds only while nobody else has acquired the lock."""
        return {"key": self.key, "version": str(self.token)}

    def guard(self, txn: Transaction) -> None:
        """Lets `txn` commit only before anybody else acquires the lock. Raises `LockLost`."""
        row = txn.get(self.key, for_update=True)
        if row is None or row.version != self.token:
            raise LockLost(f"the lock {self.key!r} was lost")


@contextmanager
def hold(sender: Sender, key: Data, ttl: float, wait: float | None) -> Iterator[Lock]:
    if not ttl >= MIN_TTL:
        raise ValueError(f"a lock's ttl must be at least {MIN_TTL:g} s, or a failover could expire it")
    backoff = Backoff(math.inf if wait is None else wait)
    while not (lock := _try_acquire(sender, key, ttl)):
        if not backoff.wait():
            raise TimedOut(f"another client still holds the lock {key!r} after {wait} s")
    try:
        yield lock
        _release(sender, lock)
    finally:
        lock._lease.end()


def _release(sender: Sender, lock: Lock) -> None:
    """Raises only `LockLost`. Other errors would tell the caller that the block has not run."""
    was_held = lock.held
    # If the key is unchanged, nobody else has held the lock in the meantime.
    release = {"if": [lock.condition], "then": [{"delete": {"key": lock.key}}]}
    try:
        is_released = sender.keyed("/v1/txn", release, None)["succeeded"]
    except Error as error:
        if not (was_held or lock.held):
            raise LockLost(f"the lock {lock.key!r} may have been lost before its block ended: {error}") from error
        log.warning("cannot release the lock %r, which ends with its lease: %s", lock.key, error)
        return
    if not is_released:
        raise LockLost(f"the lock {lock.key!r} was lost before its block ended")


def _try_acquire(sender: Sender, key: Data, ttl: float) -> Lock | None:
    # Waiters only read, so they cost no leases and do not conflict with the holder.
    if not sender.repeatable("POST", "/v1/kv/get", {"keys": [key]})["items"][0].get("missing"):
        return None
    lease, lock = Lease(sender, ttl), None
    put = {"key": key, "value": f"{socket.gethostname()}:{os.getpid()}", "lease": lease.id}
    try:
        reply = sender.keyed("/v1/txn", {"if": [{"key": key, "exists": False}], "then": [{"put": put}]}, None)
        # A late or replayed reply reports success even if the lease has expired since.
        if reply["succeeded"] and lease.confirm(sender.timeout):
            lock = Lock(key, int(reply["version"]), lease)
    except Refused as refused:
        if refused.code != "LEASE_NOT_FOUND":
            raise
    finally:
        if lock is None:
            lease.end()
    return lock
