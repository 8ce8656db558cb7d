"""The client for asyncio. It runs the blocking client's calls in threads, so both retry by the same rules."""

import asyncio
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterator,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, nullcontext
from contextvars import ContextVar
from functools import partial, wraps
from os import PathLike
from typing import Any, Concatenate, Literal, Self, overload

from .bridge import Entered, Items, outcome
from .calls import Call
from .client import Client
from .encoding import Data, duration, given
from .errors import Error
from .lock import Lock
from .queues import Hold
from .rows import Row
from .transaction import Transaction, attempts
from .watch import Event, Watch

# Further calls wait for their turn, so that `gather` does not open a connection for each. Transactions have their
# own count, and steps, waits and watches have none: they must not queue behind the calls that wait for them.
MAX_CALLS = 100
MAX_TRANSACTIONS = 100
# A transaction that takes longer gives up its turn, because it may be waiting for one that has none yet.
MAX_TURN = 5.0
# Enough rows to hide the cost of a thread, and few enough for the largest values.
BATCH = 32

_has_turn: ContextVar[bool] = ContextVar("has_turn", default=False)


class _Turn:
    """Holds one of `turns` for a block, but no longer than `MAX_TURN`."""

    def __init__(self, turns: asyncio.Semaphore) -> None:
        self._turns = turns

    async def __aenter__(self) -> None:
        await self._turns.acquire()
        self._timer = asyncio.get_running_loop().call_later(MAX_TURN, self._release)
        self._token = _has_turn.set(True)

    async def __aexit__(self, *_: object) -> None:
        self._release()
        _has_turn.reset(self._token)

    def _release(self) -> None:
        if not self._timer.cancelled():
            self._timer.cancel()
            self._turns.release()


class _Wrapper[B]:
    _blocking: B

    def _guard(self) -> AbstractAsyncContextManager[object]:
        return nullcontext()

    async def _call[T](self, function: Callable[[], T]) -> T:
        async with self._guard():
            return await outcome(Call(function))


def _awaitable[B, **P, T](method: Callable[Concatenate[B, P], T]) -> Callable[Concatenate[_Wrapper[B], P], Coroutine[Any, Any, T]]:
    @wraps(method)
    async def call(self: _Wrapper[B], /, *args: P.args, **options: P.kwargs) -> T:
        return await self._call(partial(method, self._blocking, *args, **options))

    return call


def _iterable[B, **P, T](method: Callable[Concatenate[B, P], Iterator[T]]) -> Callable[Concatenate[_Wrapper[B], P], Items[T]]:
    @wraps(method)
    def call(self: _Wrapper[B], /, *args: P.args, **options: P.kwargs) -> Items[T]:
        return Items(method(self._blocking, *args, **options), BATCH, self._guard)

    return call


class AsyncTransaction(_Wrapper[Transaction]):
    """Like `Transaction`. It does not commit if a step that writes was cancelled, or is still running."""

    def __init__(self, txn: Transaction) -> None:
        self._blocking = txn
        self.id = txn.id
        self._unfinished_writes = 0
        self._has_ended = False

    put = _awaitable(Transaction.put)
    delete = _awaitable(Transaction.delete)
    add = _awaitable(Transaction.add)
    patch = _awaitable(Transaction.patch)
    take = _awaitable(Transaction.take)
    step = _awaitable(Transaction.step)
    scan = _iterable(Transaction.scan)

    async def get(self, key: Data, *, for_update: bool = False) -> Row | None:
        return await self._read(partial(self._blocking.get, key, for_update=for_update))

    async def keepalive(self) -> None:
        await self._read(self._blocking.keepalive)

    async def _read[T](self, function: Callable[[], T]) -> T:
        """After a cancellation, the request runs on and does no harm."""
        return await asyncio.wrap_future(self._start(function).future)

    async def _call[T](self, function: Callable[[], T]) -> T:
        call = self._start(function)
        self._unfinished_writes += 1
        try:
            result = await outcome(call)
        except Exception:
            self._unfinished_writes -= 1
            raise
        self._unfinished_writes -= 1
        return result

    def _start[T](self, function: Callable[[], T]) -> Call[T]:
        if self._has_ended:
            raise Error(f"transaction {self.id} has ended")
        return Call(function)

    def _end(self) -> Error | None:
        """Returns why it must not commit. Nobody knows whether a cancelled write ran, and a `take` would lose its rows."""
        self._has_ended = True
        if self._unfinished_writes:
            return Error(f"transaction {self.id} was rolled back, because one of its writes was cancelled or not awaited")
        return None


class AsyncHold(AsyncTransaction):
    """The transaction that has taken `rows`. There are none if the wait has run out."""

    def __init__(self, hold: Hold) -> None:
        super().__init__(hold)
        self.rows = hold.rows


class AsyncLock:
    """Like `Lock`. A thread keeps it alive, even while the event loop is busy."""

    def __init__(self, lock: Lock) -> None:
        self._lock = lock
        self.key, self.token, self.condition = lock.key, lock.token, lock.condition

    @property
    def held(self) -> bool:
        return self._lock.held

    async def guard(self, txn: AsyncTransaction) -> None:
        # It counts as a write, because the transaction must not commit without its answer.
        await txn._call(partial(self._lock.guard, txn._blocking))


class AsyncWatch(AsyncIterator[Event]):
    """Like `Watch`. It starts when it is awaited or first iterated. A cancelled `anext` loses no event."""

    def __init__(self, start: Callable[[], Watch]) -> None:
        self._start = start
        self._starting: Call[tuple[Watch, Items[Event]]] | None = None
        self._watch: Watch | None = None
        self._is_stopped = False
        self.position: str | None = None
        """What to pass as `after` to continue in another watch. None before the start, and during the initial rows."""

    def __await__(self) -> Generator[Any, None, Self]:
        yield from self._started().__await__()
        return self

    def stop(self) -> None:
        """Ends the iteration, usually within a second."""
        self._is_stopped = True
        if self._watch:
            self._watch.stop()

    async def __anext__(self) -> Event:
        watch, events = await self._started()
        if self._is_stopped:
            watch.stop()
        try:
            return await anext(events)
        except asyncio.CancelledError:
            events.interrupt()
            raise
        finally:
            if events.is_drained:
                self.position = watch.position

    async def _started(self) -> tuple[Watch, Items[Event]]:
        if self._starting is None:
            self._starting = Call(lambda: (watch := self._start(), Items(watch)))
        starting = self._starting.future
        try:
            watch, events = starting.result() if starting.done() else await asyncio.wrap_future(starting)
        except Exception:
            self._starting = None
            raise
        if self._watch is None:
            self._watch, self.position = watch, watch.position
        return watch, events


class AsyncClient(_Wrapper[Client]):
    """Like `Client`, for one event loop. A write that is cancelled may still take effect."""

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        certs: str | PathLike[str] | None = None,
        timeout: float = 30,
        attempt_timeout: float = 10,
    ) -> None:
        self._blocking = Client(urls, token=token, certs=certs, timeout=timeout, attempt_timeout=attempt_timeout)
        self._calls, self._transactions = asyncio.Semaphore(MAX_CALLS), asyncio.Semaphore(MAX_TRANSACTIONS)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    close = _awaitable(Client.close)
    get = _awaitable(Client.get)
    put = _awaitable(Client.put)
    delete = _awaitable(Client.delete)
    patch = _awaitable(Client.patch)
    txn = _awaitable(Client.txn)
    settle = _awaitable(Client.settle)
    create_index = _awaitable(Client.create_index)
    request = _awaitable(Client.request)
    scan = _iterable(Client.scan)
    listing = _iterable(Client.listing)
    query = _iterable(Client.query)

    async def transact[T](
        self,
        work: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        mode: Literal["optimistic", "pessimistic"] = "optimistic",
        isolation: Literal["snapshot", "serializable"] = "snapshot",
        ttl: float | None = None,
    ) -> T:
        """Like `Client.transact`, for an `async` function. A cancellation rolls back, unless the commit has begun."""
        settings = given(mode=mode, isolation=isolation, ttl=duration(ttl))
        async with self._turn():
            async for attempt in Items(attempts(self._blocking._sender, settings)):
                async with Entered(attempt, AsyncTransaction, AsyncTransaction._end) as txn:
                    result = await work(txn)
        return result

    @overload
    def take(
        self, prefix: Data, *, limit: int = 1, wait: float = 0, idempotency_key: str | None = None
    ) -> Coroutine[Any, Any, list[Row]]: ...

    @overload
    def take(self, prefix: Data, *, limit: int = 1, wait: float = 0, hold: float) -> AbstractAsyncContextManager[AsyncHold]: ...

    def take(
        self, prefix: Data, *, limit: int = 1, wait: float = 0, idempotency_key: str | None = None, hold: float | None = None
    ) -> Coroutine[Any, Any, list[Row]] | AbstractAsyncContextManager[AsyncHold]:
        """Like `Client.take`. Without `hold`, a cancellation loses the rows that are deleted at that moment."""
        if hold is None:
            return self._take(prefix, limit, wait, idempotency_key)
        if idempotency_key is not None:
            raise ValueError("give either hold or idempotency_key")
        return Entered(self._blocking.take(prefix, limit=limit, wait=wait, hold=hold), AsyncHold, AsyncHold._end)

    def watch(
        self,
        prefix: Data | None = None,
        *,
        key: Data | None = None,
        after: int | str | None = None,
        initial: bool = False,
        old: bool = False,
    ) -> AsyncWatch:
        """Like `Client.watch`. Await the result if it must see the writes that come before its first iteration."""
        return AsyncWatch(partial(self._blocking.watch, prefix, key=key, after=after, initial=initial, old=old))

    def lock(self, key: Data, *, ttl: float = 15, wait: float | None = None) -> AbstractAsyncContextManager[AsyncLock]:
        """Like `Client.lock`, for an `async with` block."""
        return Entered(self._blocking.lock(key, ttl=ttl, wait=wait), AsyncLock)

    def _turn(self) -> AbstractAsyncContextManager[object]:
        # A nested transaction uses the turn of its caller.
        return nullcontext() if _has_turn.get() else _Turn(self._transactions)

    def _guard(self) -> AbstractAsyncContextManager[object]:
        return self._calls

    async def _take(self, prefix: Data, limit: int, wait: float, idempotency_key: str | None) -> list[Row]:
        async with nullcontext() if wait else self._guard():
            return await outcome(Call(lambda: self._blocking.take(prefix, limit=limit, wait=wait, idempotency_key=idempotency_key)))
