"""The entry point: reads, writes and transactions in the transactional space."""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Literal, Self, overload
from urllib.parse import quote

from . import queues
from .encoding import (
    Data,
    Json,
    Value,
    duration,
    given,
    patch_step,
    storable,
    to_bytes,
    with_bytes,
)
from .errors import Error
from .lock import Lock, hold
from .nodes import Nodes
from .retries import Sender, log
from .rows import Folder, Row, Scan, found, page_limit, pages, rows_of, version_of
from .transaction import Transaction, run, settle
from .watch import Watch

INDEX_POLL = 0.5


@dataclass(frozen=True)
class TxnResult:
    succeeded: bool
    """Whether the conditions held, so that `then` ran."""
    version: int | None
    """The version of everything that the transaction wrote."""
    results: list[Json]
    """One result for each step, as in the JSON API, with keys and values as `bytes`."""


class Client:
    """A client for a cluster. Threads may share it. All durations are in seconds.

    `urls`, `token` and `certs` default to TROUPE_URL, TROUPE_TOKEN and TROUPE_CERTS, as on the command line.
    Without TLS, a token is sent only to loopback addresses; any other raises `ValueError`.
    A request is retried for `timeout`. A node gets `attempt_timeout` to answer before the next is tried.
    Among several `urls`, the client prefers the nearest healthy node, which it finds in the background.
    """

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        certs: str | os.PathLike[str] | None = None,
        timeout: float = 30,
        attempt_timeout: float = 10,
    ) -> None:
        if not (timeout > 0 and attempt_timeout > 0):
            raise ValueError("timeout and attempt_timeout must be positive")
        if urls is None:
            urls = os.environ.get("TROUPE_URL") or "127.0.0.1"
        certs = certs or os.environ.get("TROUPE_CERTS")
        nodes = Nodes(
            urls.split(",") if isinstance(urls, str) else urls,
            token or os.environ.get("TROUPE_TOKEN"),
            Path(certs) if certs else None,
        )
        self._sender = Sender(nodes, timeout, attempt_timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections, and ends the measurements of round trips that are under way."""
        self._sender.nodes.close()

    def get(self, key: Data, *, at: int | None = None) -> Row | None:
        """Reads a key, now or as of the version `at`."""
        return found(self._get(key, at)["items"][0])

    def put(self, key: Data, value: Value, *, ttl: float | None = None, idempotency_key: str | None = None) -> int:
        """Writes a key, and returns its new version. A dict, a list or a number is stored as JSON."""
        put = given(key=key, value=storable(value), ttl=duration(ttl))
        return int(self._sender.keyed("/v1/txn", {"then": [{"put": put}]}, idempotency_key)["version"])

    def delete(self, key: Data, *, idempotency_key: str | None = None) -> None:
        self.txn([{"delete": {"key": key}}], idempotency_key=idempotency_key)

    def patch(
        self, key: Data, changes: Json | Sequence[Json], *, create: bool = False, idempotency_key: str | None = None
    ) -> Row:
        """Merges a dict into a JSON document, or applies a list of operations to it. Returns the new row.

        A failed `test` raises `Refused` with the code CAS_MISMATCH. With `create`, a missing key counts as `{}`.
        """
        done = self.txn([patch_step(key, changes, create)], idempotency_key=idempotency_key)
        return Row(to_bytes(key), done.results[0]["value"], done.version)

    def txn(
        self,
        then: Sequence[Json],
        *,
        if_: Sequence[Json] = (),
        else_: Sequence[Json] = (),
        idempotency_key: str | None = None,
    ) -> TxnResult:
        """Runs steps of the JSON API in one request, which takes effect once however often it is resent.

        Pass your own `idempotency_key` to extend that to later calls, also by other processes, for 24 hours.
        """
        body = {"if": list(if_), "then": list(then), "else": list(else_)}
        reply = self._sender.keyed("/v1/txn?enc=b64", body, idempotency_key)
        return TxnResult(reply["succeeded"], version_of(reply), with_bytes(reply["results"]))

    def transact[T](
        self,
        work: Callable[[Transaction], T],
        *,
        mode: Literal["optimistic", "pessimistic"] = "optimistic",
        isolation: Literal["snapshot", "serializable"] = "snapshot",
        ttl: float | None = None,
    ) -> T:
        """Calls `work` in a transaction, commits, and returns the result. An exception rolls it back.

        After a conflict or a node's failure, `work` is called again, so it should have no other effects. At
        most one of the calls commits. The transaction expires if `work` sends no step for `ttl`, by default 30 s.
        """
        return run(self._sender, work, given(mode=mode, isolation=isolation, ttl=duration(ttl)))

    def settle(self, txn: str) -> bool:
        """Returns whether the transaction of an `OutcomeUnknown` has committed. If it has not, it never will.

        Call it as the user who began the transaction: other users cannot see its commit.
        """
        return settle(self._sender, quote(txn, safe=""))

    def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        at: int | None = None,
        limit: int | None = None,
        page_size: int = 1000,
    ) -> Scan:
        """Iterates over the keys with `prefix`, or from `start` up to but excluding `end`; at most `limit` of them."""
        size = page_limit(page_size, limit)
        body = given(prefix=prefix, start=start, end=end, reverse=reverse, at=_text(at), limit=size, enc="b64")
        return Scan(lambda cursor: self._read("/v1/kv/scan", body | given(cursor=cursor)), limit)

    def listing(
        self, prefix: Data = "", *, delimiter: Data = "/", limit: int | None = None, page_size: int = 1000
    ) -> Iterator[Row | Folder]:
        """Iterates over one level below `prefix`, in key order. Keys with a further `delimiter` form folders."""
        body = given(prefix=prefix or None, delimiter=delimiter, limit=page_limit(page_size, limit), enc="b64")
        read = pages(lambda cursor: self._read("/v1/kv/scan", body | given(cursor=cursor)))
        yield from islice((entry for page in read for entry in _entries(page)), limit)

    def query(self, query: Json, *, page_size: int = 1000, decimals: bool = False) -> Iterator[Json]:
        """Iterates over the result of a query of the JSON API, as dicts by column. Notices are logged as warnings.

        With `decimals`, fractions are `Decimal`.
        """
        sender = replace(self._sender, decimals=decimals)
        body, warned = {"page_size": page_size} | query, set()
        for page in pages(lambda cursor: sender.repeatable("POST", "/v1/query", body | given(cursor=cursor))):
            for notice in page.get("notices", []):
                if (about := (notice["kind"], notice["subject"])) not in warned:
                    warned.add(about)
                    log.warning("query: %s", notice["message"])
            yield from (dict(zip(page["columns"], row, strict=True)) for row in page["rows"])

    def create_index(self, name: str, prefix: Data, fields: Sequence[str], *, unique: bool = False) -> None:
        """Creates an index on `fields`, such as `["json.email"]`, unless it exists, and waits until it is ready.

        Raises `Error` if the index is `unique` and two documents already have the same value.
        """
        path = f"/v1/indexes/{quote(name, safe='')}"
        # Older nodes reject `unique`, even if it is false.
        body = given(prefix=prefix, fields=fields, unique=unique or None)
        index = self._sender.write("PUT", path, body, repeatable=True)
        while index["state"] == "building":
            time.sleep(INDEX_POLL)
            index = self._sender.repeatable("GET", path)
        if index["state"] != "ready":
            raise Error(f"index {name} could not be built: {index.get('duplicate', 'it was dropped')}")

    @overload
    def take(self, prefix: Data, *, limit: int = 1, wait: float = 0, idempotency_key: str | None = None) -> list[Row]: ...

    @overload
    def take(self, prefix: Data, *, limit: int = 1, wait: float = 0, hold: float) -> AbstractContextManager[queues.Hold]: ...

    def take(
        self, prefix: Data, *, limit: int = 1, wait: float = 0, idempotency_key: str | None = None, hold: float | None = None
    ) -> list[Row] | AbstractContextManager[queues.Hold]:
        """Deletes and returns the first rows with `prefix`. If there are none, waits up to `wait` for one.

        A lost reply loses no rows, but a crash of this process does. To prevent that, pass `hold`, and use the
        result in a `with` block. It is a transaction with the `rows`, which commits at the end of the block.
        They come back after an exception, or after `hold` without a step. `HoldLost` says that it did not commit.

        With your own `idempotency_key`, the call waits for at most half of `attempt_timeout`.
        """
        body = {"prefix": prefix, "limit": limit}
        if hold is None:
            return queues.take(self._sender, body, wait, idempotency_key)
        if idempotency_key is not None:
            raise ValueError("give either hold or idempotency_key")
        return queues.Holding(self._sender, body, wait, hold)

    def watch(
        self,
        prefix: Data | None = None,
        *,
        key: Data | None = None,
        after: int | str | None = None,
        initial: bool = False,
        old: bool = False,
    ) -> Watch:
        """Iterates over the changes of `prefix` or `key` after this call, or `after` a version or `Watch.position`.

        With `initial`, the rows that exist at that point come first. With `old`, events have the previous value.
        """
        if prefix is not None and key is not None:
            raise ValueError("give either a prefix or a key")
        if str(after).startswith("-"):
            # An age would mean a later start on each reconnection.
            raise ValueError(f"`after` must be a version or a position, not {after!r}")
        if initial and after is not None and not str(after).isdigit():
            raise ValueError("with initial=True, `after` must be a version")
        # With a fixed start, a connection that breaks before its first event leaves no gap.
        start = str(self._sender.repeatable("GET", "/v1/ts")["ts"] if after is None else after)
        rows = None
        if initial:
            # Unlike the rows of the server's own `initial`, a scan can continue on another node.
            rows = self.scan(prefix, at=int(start)) if key is None else Scan(lambda _: self._get(key, int(start)))
        query = {name: to_bytes(data).hex() for name, data in given(prefix=prefix, key=key).items()}
        return Watch(self._sender, query | {"old": str(old).lower()}, start, rows)

    def lock(self, key: Data, *, ttl: float = 15, wait: float | None = None) -> AbstractContextManager[Lock]:
        """Holds a lock for a `with` block. If this process dies, the lock is freed after `ttl`.

        Raises `TimedOut` if others hold it for `wait`, and `LockLost` at the end of a block during which it may
        have been lost. Waiters are not served in order, and the lock is not reentrant.
        """
        return hold(self._sender, key, ttl, wait)

    def request(self, method: str, path: str, body: Json | None = None, *, repeatable: bool = False) -> Json:
        """Calls any endpoint that speaks JSON. After a lost reply, only a GET or a `repeatable` request is resent."""
        if method == "GET":
            return self._sender.repeatable(method, path, body)
        return self._sender.write(method, path, body, repeatable=repeatable)

    def _get(self, key: Data, at: int | None) -> Json:
        return self._read("/v1/kv/get?enc=b64", given(keys=[key], at=_text(at)))

    def _read(self, path: str, body: Json) -> Json:
        reply: Json = with_bytes(self._sender.repeatable("POST", path, body))
        return reply


def _entries(page: Json) -> list[Row | Folder]:
    entries: list[Row | Folder] = [*rows_of(page), *map(Folder, page["folders"])]
    return sorted(entries, key=lambda entry: entry.key)


def _text(version: int | None) -> str | None:
    return None if version is None else str(version)
