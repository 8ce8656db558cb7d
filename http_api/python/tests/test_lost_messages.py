"""Requests and replies are lost at chosen points. Nothing may be applied twice, skipped or misreported."""

import json
import time
import unittest
from contextlib import suppress
from itertools import islice
from unittest import mock

from cluster import URLS, wait_until
from proxy import (
    Proxy,
    bad_gateway,
    cut_after,
    lose_reply,
    lose_request,
    spoil,
    stay_silent,
)
from troupe import Client, Error, HoldLost, LockLost, OutcomeUnknown, TimedOut
from troupe.lock import _now

TXN, OPS, COMMIT, ROLLBACK = "POST /v1/txn$", "/ops$", "/commit$", "DELETE /v1/txns/"


class LostMessages(unittest.TestCase):
    def setUp(self):
        self.proxy = Proxy(URLS[0])
        self.addCleanup(self.proxy.server_close)
        self.addCleanup(self.proxy.shutdown)
        self.db, self.direct = Client(self.proxy.url), Client(URLS[1:])
        self.addCleanup(self.direct.close)
        self.key = f"lost/{self._testMethodName}/"
        self.add = [{"add": {"key": self.key, "by": 1}}]
        self.calls = 0

    def tearDown(self):
        self.assertEqual(self.proxy.planned, [], "a fault did not happen")

    def increment(self, txn):
        self.calls += 1
        return txn.add(self.key, 1)

    def count(self):
        row = self.direct.get(self.key)
        return int(row.value) if row else 0

    def advance(self, name, clock, seconds):
        """Moves one of the client's clocks forward for the rest of the test."""
        patch = mock.patch(name, lambda: clock() + seconds)
        patch.start()
        self.addCleanup(patch.stop)

    def lose_reply_until_timeout(self, exchange):
        lose_reply(exchange)
        self.advance("time.monotonic", time.monotonic, 60)

    def begin_and_lose(self, fault):
        """Returns the id of a transaction whose commit meets `fault`, and whose rollback is refused."""
        self.proxy.once(COMMIT, fault)
        self.proxy.once(ROLLBACK, lose_request, spoil)
        with self.assertRaises(OutcomeUnknown) as raised:
            self.db.transact(self.increment)
        return raised.exception.txn

    def test_a_resent_write_is_applied_once(self):
        self.proxy.once(TXN, lose_request, lose_reply, bad_gateway, cut_after(b'"succeeded"'))
        self.assertEqual(self.db.txn(self.add).results[0]["value"], b"1")
        self.assertIn(b'"repeated":true', self.proxy.deliver_late())
        self.assertEqual(self.count(), 1)

    def test_a_held_job_is_done_once_whichever_message_is_lost(self):
        self.direct.put(self.key + "jobs/1", "job")
        self.proxy.once("/take$", lose_reply)
        with self.assertRaises(KeyError), self.db.take(self.key + "jobs/", wait=60, hold=3) as job:
            self.assertEqual(len(job.rows), 1)
            raise KeyError
        self.proxy.once(COMMIT, lose_request, lose_reply)
        with self.assertRaises(HoldLost), self.db.take(self.key + "jobs/", wait=60, hold=60) as job:
            job.add(self.key, len(job.rows))
        with self.db.take(self.key + "jobs/", wait=60, hold=60) as job:
            job.add(self.key, len(job.rows))
        self.assertEqual((self.count(), self.direct.take(self.key + "jobs/")), (1, []))

    def test_a_silent_node_is_left_for_the_next(self):
        self.proxy.once(TXN, stay_silent)
        self.proxy.always("", lose_request)
        db = Client([self.proxy.url, *URLS[1:]], attempt_timeout=1)
        self.addCleanup(db.close)
        db.txn(self.add)
        self.assertEqual(self.count(), 1)

    def test_an_unanswered_write_is_unknown_until_it_is_repeated(self):
        self.proxy.always(TXN, lose_request)
        with self.assertRaises(OutcomeUnknown) as raised:
            Client(self.proxy.url, timeout=0.5).txn(self.add)
        wait_until("the proxy has the request", lambda: self.proxy.withheld)
        self.proxy.deliver_late()
        self.direct.txn(self.add, idempotency_key=raised.exception.idempotency_key)
        self.assertEqual(self.count(), 1)

    def test_a_write_without_an_idempotency_key_is_not_resent(self):
        self.proxy.once(TXN, lose_reply)
        self.assertRaises(OutcomeUnknown, self.db.request, "POST", "/v1/txn", {"then": self.add})
        self.assertEqual(self.count(), 1)

    def test_a_reply_that_ends_within_its_headers_is_lost(self):
        self.proxy.once(TXN, cut_after(b"200 OK\r\n"))
        self.assertEqual(self.db.txn(self.add).results[0]["value"], b"1")

    def test_a_repeatable_write_is_unknown_unless_an_attempt_succeeds(self):
        def put(value, *faults):
            self.proxy.once("/v1/kv/put", *faults)
            self.db.request("POST", "/v1/kv/put", {"items": [{"key": self.key, "value": value}]}, repeatable=True)

        put("1", lose_request)
        self.assertEqual(self.count(), 1)
        self.assertRaises(OutcomeUnknown, put, "2", lose_reply, spoil)
        self.assertEqual(self.count(), 2)
        self.assertRaises(OutcomeUnknown, put, "3", self.lose_reply_until_timeout)
        self.assertEqual(self.count(), 3)

    def test_a_lost_step_starts_the_work_over(self):
        self.proxy.once("POST /v1/txns$", lose_reply)
        self.proxy.once(OPS, lose_reply, lose_request)
        self.assertEqual(self.db.transact(self.increment, mode="pessimistic"), 1)
        self.assertEqual((self.calls, self.count()), (3, 1))

    def test_work_that_ignores_a_lost_step_does_not_commit(self):
        def careless(txn):
            with suppress(Error):
                return self.increment(txn)

        self.proxy.once(OPS, lose_request)
        self.assertEqual(self.db.transact(careless), 1)
        self.assertEqual((self.calls, self.count()), (2, 1))

    def test_a_commit_whose_reply_is_lost_is_not_repeated(self):
        self.proxy.once(COMMIT, lose_reply)
        self.proxy.once(ROLLBACK, lose_request, lose_reply)
        self.assertEqual(self.db.transact(self.increment), 1)
        self.assertEqual((self.calls, self.count()), (1, 1))

    def test_a_lost_commit_cannot_take_effect_after_its_successor(self):
        def append(txn):
            self.calls += 1
            # Different keys, so that no conflict hides a second commit.
            txn.put(f"{self.key}{self.calls}", "")

        self.proxy.once(COMMIT, lose_request)
        self.db.transact(append)
        self.assertIn(b'"outcome":"not_applied"', self.proxy.deliver_late())
        self.assertEqual([row.key.decode() for row in self.direct.scan(self.key)], [self.key + "2"])

    def test_an_unanswered_commit_is_unknown_until_it_is_settled(self):
        self.assertTrue(self.direct.settle(self.begin_and_lose(lose_reply)))
        self.assertFalse(self.direct.settle(self.begin_and_lose(lose_request)))
        self.assertEqual(self.count(), 1)

    def test_a_scan_keeps_its_place_and_its_snapshot(self):
        keys = [f"{self.key}{n}".encode() for n in range(9)]
        self.direct.txn([{"put": {"key": key, "value": "old"}} for key in keys])
        scan = self.db.scan(self.key, page_size=2)
        rows = list(islice(scan, 3))
        self.direct.txn([{"put": {"key": key, "value": "new"}} for key in keys])
        self.proxy.once("/scan", lose_reply, cut_after(b'"value"'))
        self.assertEqual([(row.key, row.value) for row in [*rows, *scan]], [(key, b"old") for key in keys])

    def test_a_watch_resumes_anywhere(self):
        def write(value):
            self.direct.txn([{"put": {"key": f"{self.key}{n}", "value": value}} for n in range(4)])

        write("a")
        watch = self.db.watch(self.key, initial=True)
        write("b")
        write("c")
        self.proxy.once("/scan", cut_after(b'"value"', 3))
        # Before the first event, within a line, and between the changes of one transaction.
        within = cut_after(b'"put"', 2)
        self.proxy.once("/watch", lose_request, cut_after(b"\r\n\r\n"), within, within, cut_after(b'"}\n', 2))
        events = list(islice(watch, 11))
        write("d")
        events += islice(self.direct.watch(self.key, after=watch.position), 5)
        expected = [("row" if value == "a" else "put", f"{self.key}{n}", value) for value in "abcd" for n in range(4)]
        self.assertEqual([(it.type, it.key.decode(), it.value.decode()) for it in events], expected)

    def test_a_watch_continues_after_it_has_timed_out(self):
        watch = Client(self.proxy.url, timeout=0.2).watch(self.key, after=self.direct.put(self.key, "0"))
        version = self.direct.put(self.key, "1")
        self.proxy.always("/watch", lose_request)
        self.assertRaises(TimedOut, next, watch)
        self.proxy.heal()
        self.assertEqual(next(watch).version, version)

    def test_a_lock_is_acquired_and_released_despite_lost_replies(self):
        self.proxy.once("POST /v1/leases$", lose_reply)
        self.proxy.once(TXN, lose_reply)
        with self.db.lock(self.key, wait=0) as lock:
            self.assertEqual(self.direct.get(self.key).version, lock.token)
            self.proxy.once(TXN, lose_reply)
        self.assertIsNone(self.direct.get(self.key))

    def test_a_lock_that_is_lost_before_its_reply_arrives_is_not_entered(self):
        def outlast_lease(exchange):
            lose_reply(exchange)
            self.advance("troupe.lock._now", _now, 600)
            self.direct.request("DELETE", "/v1/leases/" + json.loads(exchange.body)["then"][0]["put"]["lease"])
            self.direct.put(self.key, "another holder")

        self.proxy.once(TXN, outlast_lease)
        db = Client(self.proxy.url, timeout=120, attempt_timeout=60)
        with self.assertRaisesRegex(TimedOut, "another client"), db.lock(self.key, ttl=600, wait=0):
            self.fail("two holders")

    def test_a_lock_whose_reply_is_late_is_entered_if_its_lease_lives(self):
        def delay(exchange):
            self.advance("troupe.lock._now", _now, 600)
            lose_reply(exchange)

        self.proxy.once(TXN, delay)
        with self.db.lock(self.key, ttl=600, wait=0) as lock:
            self.assertTrue(lock.held)

    def test_a_failed_release_does_not_disown_a_finished_block(self):
        with self.assertLogs("troupe", "WARNING"), self.db.lock(self.key, ttl=600):
            self.proxy.once(TXN, spoil)
        wait_until("the lease takes the lock with it", lambda: self.direct.get(self.key) is None)
        with self.assertRaisesRegex(LockLost, "may have been lost"), self.db.lock(self.key, ttl=600):
            self.proxy.once(TXN, lose_request, spoil)
            self.advance("troupe.lock._now", _now, 600)

    def test_revoking_a_long_lease_keeps_to_the_timeout(self):
        self.proxy.once("DELETE /v1/leases/", self.lose_reply_until_timeout)
        self.proxy.always("DELETE /v1/leases/", lambda exchange: (lose_request(exchange), spoil(exchange)))
        with self.db.lock(self.key, ttl=600):
            pass
        self.assertEqual(self.proxy.withheld, [])

    def test_a_holder_that_is_cut_off_knows_before_its_successor_begins(self):
        seen, key = None, self.key + "lock"
        # The first lock is older and has the same ttl, so only its keepalives let it outlive the second.
        with self.direct.lock(self.key + "renewed", ttl=6) as renewed:
            with self.assertLogs("troupe", "WARNING"), self.assertRaises(LockLost), self.db.lock(key, ttl=6) as old:
                self.proxy.always("/keepalive", lose_request)
                with self.direct.lock(key) as new:
                    seen = old.held, [self.direct.txn(self.add, if_=[it.condition]).succeeded for it in (old, new)]
            wait_until("the other lock is renewed", lambda: renewed.held)
        self.assertEqual(seen, (False, [False, True]))
