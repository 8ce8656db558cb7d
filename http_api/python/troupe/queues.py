"""Takes the first rows of a prefix, for good or in a transaction that gives them back unless it commits."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from .encoding import Json, duration, with_bytes
from .errors import HoldLost
from .retries import Sender
from .rows import Row, rows_of
from .transaction import Transaction, begin, committing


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


@contextmanager
def take_and_hold(sender: Sender, body: Json, wait: float, hold: float) -> Iterator[Hold]:
    for path in _paths(sender, wait):
        # The rows of a lost reply come back when their hold ends.
        reply = with_bytes(sender.repeatable("POST", path, body | {"hold": duration(hold)}))
        if reply["items"]:
            break
    # Without rows the node begins no transaction, but the block may still run steps.
    txn = Hold(sender, reply.get("txn") or begin(sender, {"ttl": duration(hold)}), rows_of(reply))
    with committing(txn):
        yield txn
    if txn._failure is not None:
        raise HoldLost(f"nothing was committed, and the rows return to the queue: {txn._failure}") from txn._failure


def _paths(sender: Sender, wait: float) -> Iterator[str]:
    """Splits a long wait into several requests, so that a silent node is still noticed."""
    deadline = time.monotonic() + wait
    longest = min(sender.attempt_timeout, sender.timeout) / 2
    while True:
        yield f"/v1/kv/take?enc=b64&wait={duration(max(0, min(longest, deadline - time.monotonic())))}"
        if time.monotonic() >= deadline:
            return
