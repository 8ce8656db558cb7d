"""The exceptions. Each says whether the request took effect."""

from typing import Any


class Error(Exception):
    """The base of this package's exceptions."""


class Refused(Error):
    """A node rejected the request, which had no effect. `problem` is the node's whole reply."""

    def __init__(self, problem: dict[str, Any]) -> None:
        super().__init__(problem)
        self.problem = problem
        self.code: str = problem["code"]

    def __str__(self) -> str:
        return f"{self.code}: {self.problem['detail']}"


class TimedOut(Error):
    """No attempt succeeded in time, and none had any effect."""


class OutcomeUnknown(Error):
    """The write may have taken effect, or may still do so.

    To find out, repeat the call with `idempotency_key`, or pass `txn` to `Client.settle`.
    """

    def __init__(self, message: str, idempotency_key: str | None = None, txn: str | None = None) -> None:
        super().__init__(message)
        self.idempotency_key = idempotency_key
        self.txn = txn


class LockLost(Error):
    """The lock is lost, or may be. Another client may have it."""


class HoldLost(Error):
    """The transaction of a `take` with `hold` did not commit. Its rows return to the queue."""
