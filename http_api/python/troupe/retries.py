"""Decides when a request may be sent again, and what is known about its outcome when none succeeds."""

import logging
import random
import time
import uuid
from dataclasses import dataclass

from .encoding import Json, dumps
from .errors import OutcomeUnknown, Refused, TimedOut
from .nodes import Nodes, NoReply

FIRST_PAUSE = 0.01
MAX_PAUSE = 0.5

# With an Idempotency-Key, a node reports nearly every error as `unknown`, because it cannot rule out
# earlier attempts. Only these codes leave the outcome of the attempt itself open.
OPEN_CODES = {
    "ACTOR_CRASHED",
    "CORRUPTION",
    "IDEMPOTENCY_MISMATCH",
    "IDEMPOTENT_IN_PROGRESS",
    "INTERNAL",
    "OUTCOME_UNKNOWN",
    "TXN_OUTCOME_UNKNOWN",
}

log = logging.getLogger("troupe")


class Backoff:
    """Random pauses of growing length, up to a deadline."""

    def __init__(self, timeout: float) -> None:
        self._deadline = time.monotonic() + timeout
        self._pause = FIRST_PAUSE

    def left(self) -> float:
        return self._deadline - time.monotonic()

    def wait(self, failure: Exception | None = None) -> bool:
        """Sleeps until the next attempt. Returns False if there is no time for one."""
        pause = random.uniform(self._pause / 2, self._pause)
        self._pause = min(2 * self._pause, MAX_PAUSE)
        if isinstance(failure, Refused) and failure.code == "RATE_LIMITED":
            pause += failure.problem.get("retry", {}).get("after_ms", 0) / 1000
        if pause >= self.left():
            return False
        if failure:
            log.info("retrying after %s", failure)
        time.sleep(pause)
        return True


def is_transient(failure: BaseException | None) -> bool:
    """Returns whether the same work may succeed later, or on another node."""
    if isinstance(failure, Refused):
        return failure.problem["retryable"] or failure.problem["status"] in (500, 504)
    return True


@dataclass(frozen=True)
class Sender:
    """Sends requests for up to `timeout` seconds each, of which one attempt gets `attempt_timeout`."""

    nodes: Nodes
    timeout: float
    attempt_timeout: float
    decimals: bool = False
    """Whether the fractions in replies are `Decimal`."""

    def repeatable(self, method: str, path: str, body: Json | None = None) -> Json:
        """Sends a request that does no harm if it runs twice. An error does not rule out an effect."""
        backoff, data = Backoff(self.timeout), None if body is None else dumps(body)
        while True:
            try:
                return self._attempt(backoff, method, path, data, {})
            except (NoReply, Refused) as failure:
                if _is_final(path, failure):
                    raise
                if not backoff.wait(failure):
                    raise self._timed_out(failure) from failure

    def write(self, method: str, path: str, body: Json | None = None, *, repeatable: bool = False) -> Json:
        """Unless the request is `repeatable`, resends it only while no attempt can have had an effect."""
        backoff, data, in_doubt = Backoff(self.timeout), None if body is None else dumps(body), False
        while True:
            try:
                return self._attempt(backoff, method, path, data, {})
            except (NoReply, Refused) as failure:
                if isinstance(failure, NoReply):
                    in_doubt |= failure.was_sent
                else:
                    in_doubt |= _outcome(failure) in ("unknown", "applied")
                is_final = _is_final(path, failure)
                if (repeatable or not in_doubt) and not is_final and backoff.wait(failure):
                    continue
                if in_doubt:
                    raise OutcomeUnknown(f"{method} {path} may have taken effect: {failure}") from failure
                if is_final:
                    raise
                raise self._timed_out(failure) from failure

    def keyed(self, path: str, body: Json, idempotency_key: str | None) -> Json:
        """Posts the same bytes under one Idempotency-Key until a node reports the outcome."""
        backoff, data = Backoff(self.timeout), dumps(body)
        # The caller's own key may have been sent by an earlier call.
        in_doubt = idempotency_key is not None
        key = uuid.uuid4().hex if idempotency_key is None else idempotency_key
        if not (key.strip() and key.isascii() and key.isprintable()):
            raise ValueError(f"idempotency_key must be printable ASCII and not blank, not {key!r}")
        while True:
            try:
                return self._attempt(backoff, "POST", path, data, {"Idempotency-Key": key})
            except (NoReply, Refused) as failure:
                if isinstance(failure, NoReply):
                    in_doubt |= failure.was_sent
                elif _outcome(failure) == "not_applied" and not is_transient(failure):
                    # The refusal is recorded, so it holds for every attempt.
                    raise
                else:
                    in_doubt |= failure.code in OPEN_CODES
                if is_transient(failure) and backoff.wait(failure):
                    continue
                if in_doubt:
                    message = f"the write with the idempotency key {key} may have taken effect: {failure}"
                    raise OutcomeUnknown(message, idempotency_key=key) from failure
                if is_transient(failure):
                    raise self._timed_out(failure) from failure
                raise

    def _attempt(self, backoff: Backoff, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> Json:
        timeout = max(0, min(self.attempt_timeout, backoff.left()))
        return self.nodes.send(method, path, body, headers, timeout, self.decimals)

    def _timed_out(self, failure: Exception) -> TimedOut:
        return TimedOut(f"no attempt succeeded within {self.timeout:g} s; the last one failed with {failure}")


def _outcome(refused: Refused) -> str:
    return str(refused.problem["outcome"])


def _is_final(path: str, failure: Exception) -> bool:
    """Returns whether it is pointless to send this request again."""
    if isinstance(failure, Refused) and failure.problem.get("retry", {}).get("how") == "new_transaction":
        # Any other request begins a new transaction each time.
        return path.startswith("/v1/txns/")
    return not is_transient(failure)
