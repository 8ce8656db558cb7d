"""Interactive transactions, and the loop that runs one until it has committed exactly once.

Steps are never resent after a lost reply, because they could run twice: the work starts over in a new
transaction. A commit whose reply is lost is followed by a rollback, which either reports the commit or
rules it out for good. Only then may the work start over.
"""

import inspect
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from .encoding import (
    Data,
    Json,
    Value,
    duration,
    given,
    patch_step,
    storable,
    with_bytes,
)
from .errors import Error, OutcomeUnknown, Refused, TimedOut
from .retries import Backoff, Sender, is_transient
from .rows import Row, Scan, found, page_limit, rows_of

# The transaction has ended without committing.
ENDED_CODES = {"TXN_EXPIRED", "TXN_NOT_FOUND", "TXN_ROLLED_BACK"}


class Aborted(Error):
    """Unwinds the caller's function, so that `Client.transact` can call it again."""


class Transaction:
    """One attempt at the work of `Client.transact`. Its reads see its own writes."""

    def __init__(self, sender: Sender, txn: str) -> None:
        self.id = txn
        self._sender = sender
        # Remembered, because the caller's function may catch `Aborted`.
        self._failure: Error | None = None

    def get(self, key: Data, *, for_update: bool = False) -> Row | None:
        """Reads a key. With `for_update`, the transaction commits only if nobody else changes it."""
        return found(self.step({"get": {"key": key, "for_update": for_update}}))

    def put(self, key: Data, value: Value, *, ttl: float | None = None) -> None:
        self.step({"put": given(key=key, value=storable(value), ttl=duration(ttl))})

    def delete(self, key: Data) -> None:
        self.step({"delete": {"key": key}})

    def add(self, key: Data, by: int) -> int:
        """Adds to a decimal integer, and returns the sum. A missing key counts as 0."""
        return int(self.step({"add": {"key": key, "by": by}})["value"])

    def patch(self, key: Data, changes: Json | Sequence[Json], *, create: bool = False) -> Row:
        """Like `Client.patch`. After `Refused`, the transaction continues without the patch."""
        result = self.step(patch_step(key, changes, create))
        return Row(result["key"], result["value"], None)

    def take(self, prefix: Data, *, limit: int = 1) -> list[Row]:
        """Deletes and returns the first unlocked rows with `prefix`. They come back unless the transaction commits."""
        return rows_of(self.step({"take": {"prefix": prefix, "limit": limit}}))

    def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = 1000,
    ) -> Scan:
        """Iterates over the keys with `prefix`, or from `start` up to but excluding `end`."""
        fields = given(prefix=prefix, start=start, end=end, reverse=reverse, limit=page_limit(page_size, limit))
        return Scan(lambda cursor: self.step({"scan": fields | given(cursor=cursor)}), limit)

    def step(self, step: Json) -> Json:
        """Runs any step of the JSON API, such as `{"take": {"prefix": "jobs/"}}`, and returns its result."""
        result: Json = with_bytes(self._post("ops?enc=b64", {"ops": [step]})["results"][0])
        return result

    def keepalive(self) -> None:
        """Restarts the time after which an idle transaction is rolled back, as every step does."""
        self._post("keepalive", None, repeatable=True)

    def _post(self, action: str, body: Json | None, *, repeatable: bool = False) -> Json:
        if self._failure is None:
            try:
                return self._sender.write("POST", f"/v1/txns/{self.id}/{action}", body, repeatable=repeatable)
            except Error as error:
                if not _may_start_over(error):
                    raise
                self._failure = error
        raise Aborted(f"transaction {self.id} must start over: {self._failure}") from self._failure

    def _commit(self) -> Error | None:
        """Commits, or returns why the transaction will never commit."""
        try:
            self._sender.write("POST", f"/v1/txns/{self.id}/commit")
        except OutcomeUnknown as unknown:
            if not settle(self._sender, self.id):
                cause = unknown.__cause__
                return cause if isinstance(cause, Refused) else TimedOut(f"the commit was lost: {cause}")
        except Error as error:
            self._abandon()
            return error
        return None

    def _abandon(self) -> None:
        """Frees the locks early. If that fails, the transaction expires."""
        with suppress(Error):
            settle(replace(self._sender, timeout=min(self._sender.timeout, self._sender.attempt_timeout)), self.id)


def _may_start_over(error: Error) -> bool:
    return is_transient(error) or (isinstance(error, Refused) and error.code in ENDED_CODES)


def _check_finished(result: object) -> None:
    """Refuses a result whose steps would only run after the commit."""
    if inspect.iscoroutine(result):
        # Avoids the warning that it was never awaited.
        result.close()
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"`work` must finish before it returns, so it cannot be async or a generator: got {result!r}")


def settle(sender: Sender, txn: str) -> bool:
    """Returns whether the transaction has committed. If it has not, it never will."""
    try:
        sender.repeatable("DELETE", f"/v1/txns/{txn}")
    except Error as error:
        code = error.code if isinstance(error, Refused) else None
        if code == "TXN_COMMITTED":
            return True
        if code not in ENDED_CODES:
            raise OutcomeUnknown(f"transaction {txn} may have committed: {error}", txn=txn) from error
    return False


def begin(sender: Sender, settings: Json) -> str:
    """Returns the id of a new transaction. If a reply is lost, the extra transaction holds no locks, and expires."""
    return str(sender.repeatable("POST", "/v1/txns", settings)["txn"])


class Attempt[T: Transaction]:
    """Commits after a `with` block, or rolls back after an exception. Raises nothing if the work may start over."""

    def __init__(self, txn: T) -> None:
        self._txn = txn
        self.failure: Error | None = None
        """Why it did not commit. The transaction's own cannot tell, because a stray step may fail after the commit."""

    def __enter__(self) -> T:
        return self._txn

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        self.failure = self._txn._failure
        if error is None and self.failure is None:
            self.failure = self._txn._commit()
        else:
            self._txn._abandon()
        if self.failure is not None and not _may_start_over(self.failure):
            raise self.failure
        return self.failure is not None and isinstance(error, Exception)


def attempts(sender: Sender, settings: Json) -> Iterator[Attempt[Transaction]]:
    """Yields attempts, each of which the caller must enter, until one has committed."""
    backoff = Backoff(sender.timeout)
    while True:
        yield (attempt := Attempt(Transaction(sender, begin(sender, settings))))
        if (failure := attempt.failure) is None:
            return
        if not backoff.wait(failure):
            message = f"no transaction committed within {sender.timeout:g} s; the last one failed with {failure}"
            raise TimedOut(message) from failure


def run[T](sender: Sender, work: Callable[[Transaction], T], settings: Json) -> T:
    """Calls `work` in new transactions until one commits, and returns the result of that call."""
    for attempt in attempts(sender, settings):
        with attempt as txn:
            result = work(txn)
            _check_finished(result)
    return result
