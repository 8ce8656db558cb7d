"""A client for Troupe's JSON API. See docs/using/python.md."""

from .aio import AsyncClient, AsyncHold, AsyncLock, AsyncTransaction, AsyncWatch
from .client import Client, TxnResult
from .encoding import document
from .errors import Error, HoldLost, LockLost, OutcomeUnknown, Refused, TimedOut
from .lock import Lock
from .queues import Hold
from .rows import Folder, Row, Scan
from .transaction import Transaction
from .watch import Event, Watch

__all__ = [
    "AsyncClient",
    "AsyncHold",
    "AsyncLock",
    "AsyncTransaction",
    "AsyncWatch",
    "Client",
    "Error",
    "Event",
    "Folder",
    "Hold",
    "HoldLost",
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
    "document",
]
