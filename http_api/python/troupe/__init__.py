"""A client for Troupe's JSON API. See docs/using/python.md."""

from .client import Client, TxnResult
from .errors import Error, LockLost, OutcomeUnknown, Refused, TimedOut
from .lock import Lock
from .rows import Folder, Row, Scan
from .transaction import Transaction
from .watch import Event, Watch

__all__ = [
    "Client",
    "Error",
    "Event",
    "Folder",
    "Lock",
    "LockLost",
    "OutcomeUnknown",
    "Refused",
    "Row",
    "Scan",
    "TimedOut",
    "Transaction",
    "TxnResult",
    "Watch",
]
