"""Makes blocking calls, iterators and context managers awaitable, and passes asyncio's cancellations on to them."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    nullcontext,
)

from .calls import Call, Cancelled

type Guard = Callable[[], AbstractAsyncContextManager[object]]


async def outcome[T](call: Call[T]) -> T:
    """Returns at once if it is cancelled. The call then cleans up in the background."""
    try:
        return await asyncio.wrap_future(call.future)
    except asyncio.CancelledError:
        call.cancel()
        raise


class Entered[B, T]:
    """Enters `manager`, and wraps its value. A cancellation does not interrupt the commit or release at the end.

    If `finish` returns an error for a block that has raised none, the block counts as having raised that.
    """

    def __init__(
        self, manager: AbstractContextManager[B], wrap: Callable[[B], T], finish: Callable[[T], Exception | None] = lambda _: None
    ) -> None:
        self._manager, self._wrap, self._finish = manager, wrap, finish

    async def __aenter__(self) -> T:
        entering = Call(self._manager.__enter__)
        try:
            self._value = self._wrap(await outcome(entering))
        except asyncio.CancelledError:
            # The cancellation may have come too late to stop it.
            entering.future.add_done_callback(lambda future: future.exception() or self._leave(Cancelled()))
            raise
        return self._value

    async def __aexit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        unfinished = self._finish(self._value)
        is_handled = await asyncio.wrap_future(self._leave(unfinished if error is None else error))
        if error is None and unfinished and not is_handled:
            raise unfinished
        return bool(is_handled)

    def _leave(self, error: BaseException | None) -> Future[bool | None]:
        details = (None, None, None) if error is None else (type(error), error, error.__traceback__)
        return Call(lambda: self._manager.__exit__(*details)).future


class Items[T](AsyncIterator[T]):
    """Reads up to `batch` items at a time, within `guard`. A cancellation loses none: the next call gets them."""

    def __init__(self, items: Iterator[T], batch: int = 1, guard: Guard = nullcontext) -> None:
        self._items, self._batch, self._guard = items, batch, guard
        self._ready: deque[T] = deque()
        self._reading: Call[bool] | None = None
        # Tasks may share an iterator, but threads may not.
        self._turn = asyncio.Lock()

    @property
    def is_drained(self) -> bool:
        """Whether everything that was read from the iterator has been returned."""
        return (self._reading is None or self._reading.future.done()) and not self._ready

    def interrupt(self) -> None:
        """Cancels the read that is under way. A generator would not survive that."""
        if self._reading:
            self._reading.cancel()

    async def __anext__(self) -> T:
        async with self._turn:
            while not self._ready:
                if await self._read() and not self._ready:
                    raise StopAsyncIteration
            return self._ready.popleft()

    async def _read(self) -> bool:
        async with self._guard():
            self._reading = self._reading or Call(self._fill)
            try:
                has_ended = await asyncio.wrap_future(self._reading.future)
            except Cancelled:
                has_ended = False
            except Exception:
                self._reading = None
                raise
            self._reading = None
            return has_ended

    def _fill(self) -> bool:
        """Returns whether the iterator has ended."""
        for count, item in enumerate(self._items, 1):
            self._ready.append(item)
            if count == self._batch:
                return False
        return True
