"""What each call does when no message is lost."""

import json
import random
import threading
import unittest
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice

from cluster import DOWN, URLS
from troupe import (
    Client,
    Error,
    Folder,
    HoldLost,
    LockLost,
    OutcomeUnknown,
    Refused,
    Row,
    TimedOut,
    document,
)
from troupe.encoding import loads


class Calls(unittest.TestCase):
    def setUp(self):
        self.db = Client([DOWN, *URLS])
        self.addCleanup(self.db.close)
        self.key = f"calls/{self._testMethodName}/"

    def refused(self, code, call, *args, **options):
        with self.assertRaises(Refused) as raised:
            call(*args, **options)
        self.assertEqual(raised.exception.code, code)

    def test_any_bytes_come_back_from_gets_scans_and_watches(self):
        seeded, prefix = random.Random(1), self.key.encode() + b"\xff&+%"
        rows = {prefix + seeded.randbytes(size): seeded.randbytes(size) for size in range(40)}
        rows[prefix + "é/../?".encode()] = b'{"b64":"AA=="}'
        watch = self.db.watch(prefix)
        version = self.db.txn([{"put": {"key": key, "value": value}} for key, value in rows.items()]).version
        expected = [Row(key, value, version) for key, value in sorted(rows.items())]
        self.assertEqual([self.db.get(row.key) for row in expected], expected)
        self.assertEqual(list(self.db.scan(prefix, page_size=7)), expected)
        self.assertEqual(list(self.db.scan(start=prefix, end=expected[9].key, reverse=True)), expected[8::-1])
        self.assertEqual(self.db.transact(lambda txn: list(txn.scan(prefix, page_size=7))), expected)
        self.assertEqual([Row(it.key, it.value, it.version) for it in islice(watch, len(rows))], expected)

    def test_old_versions_can_be_read_and_watched(self):
        first = self.db.put(self.key, "één", ttl=600)
        self.db.delete(self.key)
        self.assertIsNone(self.db.get(self.key))
        self.assertEqual(self.db.get(self.key, at=first).value.decode(), "één")
        watch = self.db.watch(key=self.key, after=first, initial=True, old=True)
        events = [(it.type, it.value, it.old) for it in islice(watch, 2)]
        self.assertEqual(events, [("row", "één".encode(), None), ("delete", None, "één".encode())])
        watch.stop()
        self.assertEqual(list(watch), [])

    def test_bad_input_is_refused_and_has_no_effect(self):
        put = {"put": {"key": self.key, "value": "1"}}
        self.refused("UNKNOWN_FIELD", self.db.txn, [put, {"delete": {"kye": "a"}}])
        self.refused("ALREADY_EXISTS", self.db.txn, [put, {"insert": put["put"]}], idempotency_key=self.key)
        self.refused("TOO_LARGE", self.db.put, self.key, "x" * (25 << 20))
        self.refused("BAD_RANGE", list, self.db.scan(start="b", end="a"))
        self.refused("BAD_PARAMETER", next, self.db.watch(self.key, after="yesterday"))
        self.refused("NOT_AN_INTEGER", self.db.transact, lambda txn: (txn.put(self.key, "a"), txn.add(self.key, 1)))
        self.assertRaises(ValueError, self.db.watch, self.key, after="-5s")
        self.assertRaises(TypeError, self.db.put, self.key, {1})
        self.assertRaises(ValueError, Client, "ftp://127.0.0.1:1")
        self.assertIsNone(self.db.get(self.key))

    def test_a_write_that_reached_no_node_is_known_to_have_failed(self):
        down = Client(DOWN, timeout=0.1)
        self.assertRaises(TimedOut, down.put, self.key, "1")
        # An earlier call with the same key may have got through.
        self.assertRaises(OutcomeUnknown, down.put, self.key, "1", idempotency_key=self.key)

    def test_an_idempotency_key_that_no_header_can_hold_is_not_sent(self):
        for key in ("", " ", "ключ", "é", "a\nb"):
            with self.assertRaisesRegex(ValueError, "idempotency_key"):
                Client(DOWN, timeout=0.1).put(self.key, "1", idempotency_key=key)

    def test_work_that_would_run_after_the_commit_is_rolled_back(self):
        async def coroutine(txn):
            txn.put(self.key, "2")

        def generator(txn):
            yield txn.put(self.key, "2")

        async def async_generator(txn):
            yield txn.put(self.key, "2")

        def half_done(txn):
            txn.put(self.key, "1")
            return coroutine(txn)

        for work in (coroutine, generator, async_generator, half_done):
            self.assertRaisesRegex(TypeError, "must finish", self.db.transact, work)
        self.assertIsNone(self.db.get(self.key))

    def test_patches_change_fields_alone_and_in_transactions(self):
        sell = [{"op": "test", "path": "/stock", "ge": 1}, {"op": "increment", "path": "/stock", "value": -1}]
        self.refused("KEY_NOT_FOUND", self.db.patch, self.key, sell)
        self.assertEqual(self.db.patch(self.key, {"id": 10**20, "stock": 2}, create=True), self.db.get(self.key))
        self.assertEqual(self.db.patch(self.key, sell).value, b'{"id":100000000000000000000,"stock":1}')
        self.assertIn(b'"stock":0', self.db.transact(lambda txn: txn.patch(self.key, sell)).value)
        self.refused("CAS_MISMATCH", self.db.patch, self.key, sell)
        self.assertRaises(TypeError, self.db.patch, self.key, {"name": b"pen"})

    def test_numbers_keep_their_digits_in_both_directions(self) -> None:
        for name, total in enumerate(("0.10", "19.89", "12345678901234567")):
            self.db.put(f"{self.key}{name}", f'{{"total":{total}}}')
        aggregates = [{"sum": "json.total"}, {"min": "json.total"}]
        [row] = self.db.query({"from": {"prefix": self.key}, "agg": aggregates})
        total, least = row.values()
        self.assertEqual((Decimal(str(total)), total * 0.5), (Decimal("12345678901234586.99"), 6172839450617293.0))
        self.assertEqual((type(least), least), (float, 0.1))
        add = [{"op": "increment", "path": "/total", "value": Decimal("0.10")}]
        self.assertEqual(self.db.patch(self.key + "0", add).value, b'{"total":0.20}')
        merged = self.db.transact(lambda txn: txn.patch(self.key + "0", {"total": total, 1: (True, None)}))
        self.assertEqual(merged.value, b'{"total":12345678901234586.99,"1":[true,null]}')
        self.assertRaises(ValueError, self.db.patch, self.key + "0", {"total": Decimal("NaN")})
        self.assertEqual(loads(b"1e99999999999999999999"), float("inf"))

    def test_documents_are_stored_as_json_and_come_back_exact(self):
        order = {"name": "é\"", "total": Decimal("12345678901234586.90"), "lines": [1, 2.5, None], "b64": "AA=="}
        watch = self.db.watch(key=self.key)
        self.db.put(self.key, order)
        row = self.db.get(self.key)
        self.assertEqual(row.value.decode(), '{"name":"é\\"","total":12345678901234586.90,"lines":[1,2.5,null],"b64":"AA=="}')
        self.assertEqual(row.json(decimals=True), order)
        self.assertEqual(next(watch).json(decimals=True), order)
        # Without `decimals`, a document that is written back still keeps its digits.
        self.db.transact(lambda txn: txn.put(self.key, txn.get(self.key).json()))
        self.assertEqual(self.db.get(self.key).value, row.value)
        [found] = self.db.query({"from": {"prefix": self.key}, "select": ["json.total"]}, decimals=True)
        self.assertEqual((type(found["json.total"]), found["json.total"]), (Decimal, order["total"]))
        for value, stored in ((7, b"7"), ([], b"[]"), ({}, b"{}"), (False, b"false"), ("text", b"text")):
            self.db.put(self.key, value)
            self.assertEqual(self.db.get(self.key).value, stored)
        self.assertRaises(ValueError, self.db.get(self.key).json)
        self.assertRaises(TypeError, self.db.put, self.key, {"name": b"pen"})
        self.assertRaises(ValueError, self.db.put, self.key, [float("nan")])

    def test_the_encodings_of_the_json_api_still_work_as_values(self):
        for value, stored in (({"hex": "00ff"}, b"\0\xff"), ({"b64": "AP8="}, b"\0\xff"), ({"json": [1]}, b"[1]")):
            with self.assertWarnsRegex(UserWarning, "troupe.document") as warned:
                self.db.put(self.key, value)
            self.assertEqual((self.db.get(self.key).value, warned.filename), (stored, __file__))
            self.db.put(self.key, document(value))
            self.assertEqual(self.db.get(self.key).json(), value)

    def test_scans_and_listings_stop_at_their_limit(self):
        self.db.txn([{"put": {"key": f"{self.key}{n}", "value": str(n)}} for n in range(5)])
        for limit in (0, 1, 3, 5, 9):
            for read in (self.db.scan, self.db.listing):
                self.assertEqual([row.json() for row in read(self.key, limit=limit, page_size=2)], [0, 1, 2, 3, 4][:limit])
        last = self.db.transact(lambda txn: [row.json() for row in txn.scan(self.key, reverse=True, limit=2)])
        self.assertEqual(last, [4, 3])
        self.assertRaises(ValueError, self.db.scan, self.key, limit=-1)

    def test_held_rows_come_back_unless_the_block_commits(self):
        jobs, done = self.key + "jobs/", self.key + "done"
        with self.db.take(jobs, wait=0.05, hold=60) as job:
            self.assertEqual((job.rows, job.get(done)), ([], None))
        self.db.put(jobs + "1", "job")
        with self.assertRaises(KeyError), self.db.take(jobs, hold=600) as job:
            job.put(done, "half")
            self.assertEqual(self.db.take(jobs), [])
            raise KeyError
        with self.assertRaises(HoldLost), self.db.take(jobs, wait=30, hold=600) as job:
            self.db.settle(job.id)
            job.put(done, "late")
        self.assertIsNone(self.db.get(done))
        with self.assertRaises(HoldLost), self.db.take(jobs, wait=30, hold=600) as job:
            self.db.settle(job.id)
            self.assertRaises(Error, job.keepalive)
        with self.db.take(jobs, wait=30, hold=600) as job:
            job.keepalive()
            job.put(done, job.rows[0].value)
        self.assertEqual([(row.key.decode(), row.value) for row in self.db.scan(self.key)], [(done, b"job")])
        self.assertRaises(ValueError, self.db.take, jobs, hold=1, idempotency_key="a")

    def test_a_token_needs_tls_unless_every_node_is_on_loopback(self) -> None:
        # Creating a client opens no connection.
        for urls in ("localhost", "127.0.0.2:1,[::1]:1", "http://localhost/base", "https://db"):
            Client(urls, token="secret")
        Client("db")
        for urls in ("192.0.2.1", "http://db:1", "localhost.db", "0.0.0.0", "127.0.0.1,db"):
            self.assertRaisesRegex(ValueError, "not encrypted", Client, urls, token="secret")
        self.assertRaisesRegex(ValueError, "not encrypted", Client, "http://localhost", certs="certs")

    def test_errors_quote_no_credentials(self) -> None:
        for url, token in ((DOWN, "secret\nline"), (DOWN, "secret…"), ("http://ann:secret@localhost", None)):
            with self.assertRaises(ValueError) as raised:
                Client(url, token=token, timeout=0.1).get(self.key)
            self.assertNotIn("secret", repr(raised.exception))

    def test_a_listing_has_rows_and_folders_in_order(self):
        self.db.txn([{"put": {"key": self.key + name, "value": "1"}} for name in ("a/1", "a/2", "b", "c/d/e", "f")])
        listed = [(type(it), it.key.decode().removeprefix(self.key)) for it in self.db.listing(self.key, page_size=3)]
        self.assertEqual(listed, [(Folder, "a/"), (Row, "b"), (Folder, "c/"), (Row, "f")])

    def test_a_query_follows_its_cursor_and_logs_notices(self):
        self.db.txn([{"put": {"key": f"{self.key}{n}", "value": json.dumps({"n": n})}} for n in range(5)])
        query = {"from": {"prefix": self.key}, "select": ["json.n", "json.typo"]}
        with self.assertLogs("troupe", "WARNING") as logs:
            rows = list(self.db.query(query, page_size=2))
        self.assertEqual(rows, [{"json.n": n, "json.typo": None} for n in range(5)])
        self.assertEqual(len(logs.output), 1)

    def test_a_unique_index_is_ready_or_names_its_duplicate(self):
        self.db.txn([{"put": {"key": self.key + name, "value": '{"n":1}'}} for name in "ab"])
        with self.assertRaisesRegex(Error, self.key + "b"):
            self.db.create_index("calls", self.key, ["json.n"], unique=True)
        self.db.patch(self.key + "b", {"n": 2})
        self.db.create_index("calls", self.key, ["json.n"], unique=True)
        self.addCleanup(self.db.request, "DELETE", "/v1/indexes/calls")
        self.refused("ALREADY_EXISTS", self.db.patch, self.key + "b", {"n": 1})

    def test_a_take_waits_for_a_job(self):
        self.assertEqual(self.db.take(self.key, wait=0.05), [])
        producer = threading.Timer(0.2, self.db.put, (self.key + "1", "job"))
        producer.start()
        self.assertEqual([row.value for row in self.db.take(self.key, wait=120)], [b"job"])
        producer.join()
        self.db.put(self.key + "2", "next")
        self.assertEqual([row.value for row in self.db.transact(lambda txn: txn.take(self.key, limit=5))], [b"next"])
        self.assertEqual(list(self.db.scan(self.key)), [])

    def test_a_conflict_runs_the_work_again(self):
        self.db.put(self.key, "1")
        seen = []

        def double(txn):
            seen.append(int(txn.get(self.key).value))
            if len(seen) == 1:
                self.db.put(self.key, "10")
            txn.put(self.key, str(2 * seen[-1]))
            return seen[-1]

        self.assertEqual(self.db.transact(double), 10)
        self.assertEqual((seen, self.db.get(self.key).value), ([1, 10], b"20"))

    def test_an_exception_rolls_back(self):
        begun = []

        def fail(txn):
            begun.append(txn.id)
            txn.put(self.key, "1")
            raise KeyError

        self.assertRaises(KeyError, self.db.transact, fail, mode="pessimistic")
        self.assertEqual([self.db.request("GET", f"/v1/txns/{txn}")["state"] for txn in begun], ["rolled_back"])
        self.assertIsNone(self.db.get(self.key))

    def test_any_exception_of_the_work_reaches_the_caller(self):
        @dataclass(frozen=True)
        class Frozen(Exception):
            amount: int

        for error in (Frozen(1), StopIteration()):

            def fail(_, error=error):
                raise error

            self.assertRaises(type(error), self.db.transact, fail)

    def test_a_lock_keeps_others_out_until_its_block_ends(self):
        with self.assertRaises(KeyError), self.db.lock(self.key, ttl=600) as first:
            self.assertTrue(first.held)
            self.db.transact(first.guard)
            with self.assertRaises(TimedOut), self.db.lock(self.key, wait=0.1):
                self.fail("two holders")
            raise KeyError
        self.assertFalse(first.held)
        with self.db.lock(self.key, wait=60) as second:
            self.assertGreater(second.token, first.token)

    def test_a_lock_that_changes_hands_stops_a_guarded_commit(self):
        def write(txn):
            lock.guard(txn)
            self.db.put(lock.key, "another holder")
            txn.put(self.key, "1")

        checked = False
        with self.assertRaisesRegex(LockLost, "before its block ended"), self.db.lock(self.key + "lock") as lock:
            self.assertRaises(LockLost, self.db.transact, write)
            checked = True
        self.assertTrue(checked)
        self.assertIsNone(self.db.get(self.key))
        self.assertEqual(self.db.get(lock.key).value, b"another holder")
