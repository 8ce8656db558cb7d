"""Takes the first rows of a prefix, for good or in a transaction that gives them back unless it commits."""

import threading
import time
from collections.abc import Iterator

from .encoding import Json, duration, with_bytes
from .errors import HoldLost
from .retries import Sender
from .rows import Row, rows_of
from .transaction import Attempt, Transaction, begin


class Hold(Transaction):
    """The transaction that has taken `rows`. There are none if the wait has run out."""

    def __init__(self, sender: Sender, txn: str, rows: list[Row]) -> None:
        super().__init__(sender, txn)
        self.rows = rows


def take(sender: Sender, body: Json, wait: float, idempotency_key: str | None) -> list[Row]:
    for path in _paths(sender, wait):
        rows = rows_of(with_bytes(sender.keyed(path, body, idempotency_key)))
        if rows or idempotency_key is not None:
            break
    return rows


class Holding:
    """Takes rows at the start of a `with` block, and commits at its end."""

    def __init__(self, sender: Sender, body: Json, wait: float, hold: float) -> None:
        self._sender, self._body, self._wait, self._hold = sender, body, wait, duration(hold)
        self._entered = threading.Lock()

    def __enter__(self) -> Hold:
        # Two blocks would commit each other's transaction.
        if not self._entered.acquire(blocking=False):
            raise RuntimeError("the result of take serves one block; call take again")
        for path in _paths(self._sender, self._wait):
            # The rows of a lost reply come back when their hold ends.
            reply = with_bytes(self._sender.repeatable("POST", path, self._body | {"hold": self._hold}))
            if reply["items"]:
                break
        # Without rows the node begins no transaction, but the block may still run steps.
        txn = reply.get("txn") or begin(self._sender, {"ttl": self._hold})
        self._attempt = Attempt(Hold(self._sender, txn, rows_of(reply)))
        return self._attempt.__enter__()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        is_handled = self._attempt.__exit__(kind, error, traceback)
        if (failure := self._attempt.failure) and (error is None or is_handled):
            raise HoldLost(f"nothing was committed, and the rows return to the queue: {failure}") from failure


def _paths(sender: Sender, wait: float) -> Iterator[str]:
    """Splits a long wait into several requests, so that a silent node is still noticed."""
    deadline = time.monotonic() + wait
    longest = min(sender.attempt_timeout, sender.timeout) / 2
    while True:
        yield f"/v1/kv/take?enc=b64&wait={duration(max(0, min(longest, deadline - time.monotonic())))}"
        if time.monotonic() >= deadline:
            return
