"""The client for asyncio: its calls, their concurrency, and what a cancellation leaves behind."""

import asyncio
import threading
import unittest
from contextlib import suppress
from decimal import Decimal
from unittest import mock

from cluster import DOWN, URLS, wait_until
from proxy import Proxy, forward, lose_reply, lose_request
from troupe import AsyncClient, Error, Folder, HoldLost, Refused, TimedOut, aio


def calls():
    return sum(thread.name == "troupe-call" for thread in threading.enumerate())


async def until(what, condition):
    await asyncio.to_thread(wait_until, what, condition)


async def cancel(task):
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


class Gate:
    """A fault that holds a request back until the test opens it."""

    def __init__(self, then=forward):
        self.then = then
        self.reached, self.opened = threading.Event(), threading.Event()

    def __call__(self, exchange):
        self.reached.set()
        self.opened.wait()
        self.then(exchange)


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.db = await self.enterAsyncContext(AsyncClient([DOWN, *URLS]))
        self.key = f"asyncio/{self._testMethodName}/"
        self.proxy = Proxy(URLS[0])
        self.addCleanup(self.proxy.server_close)
        self.addCleanup(self.proxy.shutdown)
        self.proxied = await self.enterAsyncContext(AsyncClient(self.proxy.url))

    def gate(self, pattern, then=forward):
        gate = Gate(then)
        self.addCleanup(gate.opened.set)
        self.proxy.once(pattern, gate)
        return gate

    async def test_calls_and_iterators_give_what_the_blocking_ones_do(self):
        for n in range(5):
            await self.db.put(f"{self.key}a/{n}", {"n": Decimal(f"{n}.10")})
        self.assertEqual((await self.db.get(self.key + "a/1")).json(decimals=True), {"n": Decimal("1.10")})
        self.assertEqual([row.json()["n"] async for row in self.db.scan(self.key, page_size=2, limit=3)], [0.1, 1.1, 2.1])
        self.assertEqual([it async for it in self.db.listing(self.key)], [Folder(self.key.encode() + b"a/")])
        total = self.db.query({"from": {"prefix": self.key}, "agg": [{"sum": "json.n"}]}, decimals=True)
        self.assertEqual([row async for row in total], [{"sum(json.n)": Decimal("10.50")}])
        with self.assertRaisesRegex(Refused, "BAD_RANGE"):
            await anext(self.db.scan(start="b", end="a"))
        with self.assertRaises(TimedOut):
            await AsyncClient(DOWN, timeout=0.1).put(self.key, "1")

    async def test_many_calls_at_once_take_turns(self):
        gate = Gate()
        self.addCleanup(gate.opened.set)
        self.proxy.socket.listen(2 * aio.MAX_CALLS)
        self.proxy.always("", gate)
        await until("earlier calls have ended", lambda: calls() == 0)
        puts = asyncio.gather(*(self.proxied.put(f"{self.key}{n}", n) for n in range(3 * aio.MAX_CALLS)))
        await until("the first calls are under way", gate.reached.is_set)
        self.assertEqual(calls(), aio.MAX_CALLS)
        gate.opened.set()
        await puts
        self.assertEqual(sorted([row.json() async for row in self.db.scan(self.key)]), list(range(3 * aio.MAX_CALLS)))

    async def test_nested_transactions_do_not_wait_for_their_callers(self):
        together = asyncio.Barrier(aio.MAX_TRANSACTIONS)

        async def outer(_):
            await together.wait()
            return await self.db.transact(lambda txn: txn.get(self.key))

        with mock.patch.object(aio, "MAX_TURN", 600):
            found = await asyncio.wait_for(asyncio.gather(*(self.db.transact(outer) for _ in range(together.parties))), 60)
        self.assertEqual(set(found), {None})

    async def test_conflicts_and_lost_commits_count_once(self):
        async def increment(txn):
            row = await txn.get(self.key)
            await txn.put(self.key, row.json() + 1 if row else 1)

        self.proxy.once("/commit$", lose_reply, lose_reply)
        await asyncio.gather(*(self.proxied.transact(increment) for _ in range(5)))
        self.assertEqual(((await self.db.get(self.key)).json(), self.proxy.planned), (5, []))

    async def test_a_cancelled_transaction_is_rolled_back(self):
        begun = asyncio.Future()

        async def work(txn):
            await txn.put(self.key, "1")
            begun.set_result(txn.id)
            await asyncio.Future()

        task = asyncio.create_task(self.db.transact(work, mode="pessimistic"))
        txn = await begun
        await cancel(task)
        self.assertEqual((await self.db.request("GET", f"/v1/txns/{txn}"))["state"], "rolled_back")

    async def test_work_that_survives_a_cancelled_write_is_rolled_back(self):
        async def work(txn):
            await txn.add(self.key, 1)
            step = asyncio.create_task(txn.add(self.key, 1))
            await asyncio.sleep(0)
            step.cancel()

        with self.assertRaisesRegex(Error, "cancelled or not awaited"):
            await self.db.transact(work)
        self.assertIsNone(await self.db.get(self.key))

    async def test_a_read_that_fails_after_the_commit_does_not_repeat_the_work(self):
        reads = []

        async def work(txn):
            await txn.add(self.key, 1)
            if not reads:
                gate = self.gate("/ops$", lose_request)
                reads.append(asyncio.create_task(txn.get(self.key)))
                await until("the read is under way", gate.reached.is_set)

                def fail_the_read(exchange):
                    gate.opened.set()
                    wait_until("the read has failed", reads[0].done)
                    forward(exchange)

                self.proxy.once("/commit$", fail_the_read)

        await self.proxied.transact(work)
        self.assertIsInstance(reads[0].exception(), Error)
        self.assertEqual((await self.db.get(self.key)).json(), 1)

    async def test_a_cancelled_heartbeat_does_not_lose_the_hold(self):
        await self.db.put(self.key, "job")
        async with self.db.take(self.key, hold=600) as job:
            heartbeat = asyncio.create_task(job.keepalive())
            await asyncio.sleep(0)
            await cancel(heartbeat)
        self.assertIsNone(await self.db.get(self.key))

    async def test_two_blocks_cannot_share_a_hold(self):
        holding = self.db.take(self.key, hold=600)
        async with holding:
            with self.assertRaisesRegex(RuntimeError, "call take again"):
                async with holding:
                    pass

    async def test_a_cancelled_guard_prevents_the_commit(self):
        async def work(txn):
            guard = asyncio.create_task(lock.guard(txn))
            await asyncio.sleep(0)
            await cancel(guard)
            await txn.put(self.key, "1")

        async with self.db.lock(self.key + "lock", ttl=600) as lock:
            with self.assertRaisesRegex(Error, "cancelled or not awaited"):
                await self.db.transact(work)
        self.assertIsNone(await self.db.get(self.key))

    async def test_an_exception_that_cancels_a_step_reaches_the_caller(self):
        async def fail():
            raise KeyError

        async def work(txn):
            async with asyncio.TaskGroup() as group:
                group.create_task(txn.put(self.key, "1"))
                group.create_task(fail())

        with self.assertRaises(ExceptionGroup):
            await self.db.transact(work)
        self.assertIsNone(await self.db.get(self.key))

    async def test_transactions_that_wait_for_a_later_one_give_up_their_turns(self):
        together = asyncio.Barrier(aio.MAX_TRANSACTIONS + 1)
        with mock.patch.object(aio, "MAX_TURN", 0.1):
            waits = (self.db.transact(lambda _: together.wait()) for _ in range(together.parties))
            arrivals = await asyncio.wait_for(asyncio.gather(*waits), 60)
        self.assertEqual(sorted(arrivals), list(range(together.parties)))

    async def test_a_lost_commit_is_settled_even_after_a_cancellation(self):
        gate, begun = self.gate("/commit$", lose_request), []

        async def work(txn):
            begun.append(txn.id)
            await txn.put(self.key, "1")

        task = asyncio.create_task(self.proxied.transact(work, mode="pessimistic", ttl=600))
        await until("the commit is under way", gate.reached.is_set)
        await cancel(task)
        gate.opened.set()
        await until("its thread has ended", lambda: calls() == 0)
        self.assertEqual([(await self.db.request("GET", f"/v1/txns/{txn}"))["state"] for txn in begun], ["rolled_back"])

    async def test_a_cancelled_take_stops_waiting(self):
        patient = await self.enterAsyncContext(AsyncClient(URLS, timeout=600, attempt_timeout=60))
        with self.assertRaises(TimeoutError):
            await asyncio.wait_for(patient.take(self.key, wait=600), 0.5)
        # The node would keep the request for 30 seconds.
        await asyncio.wait_for(until("its thread has ended", lambda: calls() == 0), 20)
        await self.db.put(self.key + "1", "job")
        self.assertEqual([row.value for row in await self.db.take(self.key, wait=30)], [b"job"])

    async def test_a_cancelled_worker_gives_its_job_back(self):
        await self.db.put(self.key + "jobs/1", "job")
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.db.take(self.key + "jobs/", hold=600) as job:
                timeout.reschedule(0)
                await asyncio.Future()
        with self.assertRaises(HoldLost):
            async with self.db.take(self.key + "jobs/", wait=30, hold=600) as job:
                await self.db.settle(job.id)
        async with self.db.take(self.key + "jobs/", wait=30, hold=600) as job:
            await job.put(self.key + "done", job.rows[0].value)
        self.assertEqual([(row.key, row.value) async for row in self.db.scan(self.key)], [(self.key.encode() + b"done", b"job")])

    async def test_a_cancelled_read_of_a_query_loses_no_rows(self):
        await self.db.txn([{"put": {"key": f"{self.key}{n}", "value": str(n)}} for n in range(5)])
        gate = self.gate("/v1/query$")
        rows = self.proxied.query({"from": {"prefix": self.key}, "select": ["value"]}, page_size=2)
        task = asyncio.ensure_future(anext(rows))
        await until("the page is under way", gate.reached.is_set)
        await cancel(task)
        gate.opened.set()
        self.assertEqual([row["value"] async for row in rows], list("01234"))

    async def test_a_watch_survives_timeouts_and_its_position_skips_nothing(self):
        watch = await self.db.watch(self.key)
        for n in range(3):
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.05)
            await self.db.put(f"{self.key}{n}", n)
            await until("the cancelled read has ended", lambda: calls() == 0)
            other = self.db.watch(self.key, after=watch.position)
            self.assertEqual([(await anext(it)).json() for it in (watch, other)], [n, n])
        watch.stop()
        self.assertEqual([event async for event in watch], [])

    async def test_a_lock_is_held_in_turn_and_a_cancelled_waiter_never_gets_it(self):
        async def enter():
            async with self.db.lock(self.key, ttl=600, wait=60) as lock:
                await self.db.transact(lock.guard)
                return lock.token

        async with self.db.lock(self.key, ttl=600) as first:
            self.assertTrue(first.held)
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(enter(), 0.2)
            await until("the waiter has ended", lambda: calls() == 0)
        self.assertFalse(first.held)
        self.assertGreater(await enter(), first.token)
