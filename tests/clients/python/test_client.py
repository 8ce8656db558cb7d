"""Tests Troupe with the Python package tikv-client, which speaks only API V1."""
import asyncio
import itertools
import os
import subprocess
import sys
import time
import unittest

from tikv_client import RawClient, TransactionClient

ACT = os.environ["TROUPE_ACT"]
ENDPOINTS = os.environ["TROUPE_PD"].split(",")
asyncio.set_event_loop(asyncio.new_event_loop())


def act(words):
    return subprocess.check_output([ACT, *words.split()], text=True)


def retry(operation):
    """Retries client errors, which are plain Exceptions, but not failed assertions."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return operation()
        except Exception as error:
            if type(error) is not Exception or time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def under_faults(space, write):
    """Calls write(0), write(1)… until the faults end. Returns the number of writes."""
    with open(f"{space}.progress", "wb", buffering=0) as progress:
        with subprocess.Popen([ACT, "faults", space, "bank/"]) as faults:
            for number in itertools.count():
                if faults.poll() is not None:
                    assert faults.returncode == 0
                    return number
                retry(lambda: write(number))
                progress.write(b".")


class Raw(unittest.TestCase):
    def setUp(self):
        self.client = RawClient.connect(ENDPOINTS)

    def test_json(self):
        self.client.put(b"json", b"grpc")
        self.assertEqual(act("value raw json"), "grpc")
        act("json PUT /v1/raw/keys/json json")
        self.assertEqual(self.client.get(b"json"), b"json")
        self.client.delete(b"json")
        self.assertIsNone(self.client.get(b"json"))

    def test_scan(self):
        act("split raw r/3")
        rows = [(b"r/%d" % i, b"%d" % i) for i in range(6)]
        self.client.batch_put(dict(rows))
        self.assertEqual(self.client.scan(b"r/", b"r0", 5), rows[:5])
        self.assertEqual(dict(self.client.batch_get([b"r/0", b"r/5", b"r/9"])), dict(rows[::5]))
        self.client.delete_range(b"r/1", b"r/4")
        self.client.batch_delete([b"r/5"])
        self.assertEqual(self.client.scan_keys(b"r/", b"r0", 9), [b"r/0", b"r/4"])

    def test_scan_with_an_old_route_is_not_empty(self):
        self.client.put(b"old/b", b"1")
        act("split raw old/a")
        act("value raw old/b")
        for _ in range(2):
            try:
                keys = self.client.scan_keys(b"old/", b"old0", 9)
            except Exception:
                self.client.get(b"old/b")
                keys = self.client.scan_keys(b"old/", b"old0", 9)
            self.assertEqual(keys, [b"old/b"])

    def test_writes_survive_faults(self):
        def row(number):
            return b"bank/%d/%d" % (number % 10, number), b"%d" % number

        count = under_faults("raw", lambda number: self.client.put(*row(number)))
        rows = dict(map(row, range(count)))
        self.assertEqual(dict(self.client.batch_get(list(rows))), rows)


class Txn(unittest.TestCase):
    def setUp(self):
        self.client = TransactionClient.connect(ENDPOINTS)

    def write(self, rows, pessimistic=False):
        txn = self.client.begin(pessimistic)
        try:
            for key, value in rows.items():
                txn.put(key, value)
        except Exception:
            txn.rollback()
            raise
        txn.commit()

    def snapshot(self):
        return self.client.snapshot(self.client.current_timestamp(), False)

    def test_snapshots(self):
        old, new = ({b"s/a": value, b"s/b": value} for value in (b"old", b"new"))
        self.write(old)
        act("split kv s/b")
        before = self.snapshot()
        self.write(new, pessimistic=True)
        self.assertEqual(dict(before.scan(b"s/", b"s0", 9)), old)
        self.assertEqual(dict(self.snapshot().batch_get([*new, b"s/c"])), new)
        self.assertEqual(act("value kv s/b"), "new")

    def test_conflicts(self):
        loser = self.client.begin()
        loser.put(b"conflict", b"loser")
        self.write({b"conflict": b"winner"})
        self.assertRaisesRegex(Exception, "conflict: Some", loser.commit)
        txn = self.client.begin()
        txn.insert(b"conflict", b"again")
        self.assertRaisesRegex(Exception, "already_exist: Some", txn.commit)
        txn = self.client.begin(pessimistic=True)
        self.assertEqual(txn.get_for_update(b"conflict"), b"winner")
        txn.delete(b"conflict")
        txn.commit()
        self.assertIsNone(self.snapshot().get(b"conflict"))

    def test_json_lock(self):
        holder = act("hold held json")
        self.assertIsNone(self.snapshot().get(b"held"))
        self.assertRaisesRegex(Exception, "write conflict", self.write, {b"held": b"grpc"})
        act(f"json POST {holder}/commit")
        self.assertEqual(self.snapshot().get(b"held"), b"json")

    def test_abandoned_lock(self):
        crash = f"""if True:
            import os, tikv_client
            txn = tikv_client.TransactionClient.connect({ENDPOINTS}).begin(pessimistic=True)
            txn.put(b"abandoned", b"lost")
            os._exit(0)"""
        subprocess.check_call([sys.executable, "-c", crash])
        self.assertIn("abandoned", act("json GET /v1/locks"))
        retry(lambda: self.write({b"abandoned": b"next"}))
        self.assertEqual(self.snapshot().get(b"abandoned"), b"next")

    def test_readers_do_not_fail_commits(self):
        """This client cannot retry a commit at a later timestamp, so readers must not push it."""
        read = f"""if True:
            import contextlib, tikv_client
            client = tikv_client.TransactionClient.connect({ENDPOINTS})
            print(flush=True)
            while True:
                with contextlib.suppress(Exception):
                    client.snapshot(client.current_timestamp(), False).get(b"busy")"""
        for _ in range(3):
            reader = subprocess.Popen([sys.executable, "-c", read], stdout=subprocess.PIPE)
            self.addCleanup(reader.communicate)
            self.addCleanup(reader.kill)
            self.assertTrue(reader.stdout.readline())
        for number in range(200):
            self.write({b"busy": b"%d" % number}, pessimistic=number % 2 == 1)
        self.assertEqual(self.snapshot().get(b"busy"), b"199")

    def test_transfers_survive_faults(self):
        def balances(number):
            return {b"bank/0": b"%d" % -number, b"bank/4": b"%d" % (2 * number), b"bank/8": b"%d" % -number}

        def transfer(number):
            # An earlier attempt may have committed without an acknowledgement.
            found = dict(self.snapshot().scan(b"bank/", b"bank0", 9))
            self.assertIn(found, [balances(number), balances(number + 1)])
            self.write(balances(number + 1), pessimistic=number % 2 == 1)

        self.write(balances(0))
        count = under_faults("kv", transfer)
        self.assertEqual(dict(retry(lambda: self.snapshot().scan(b"bank/", b"bank0", 9))), balances(count))


if __name__ == "__main__":
    # The client's native threads can crash while the interpreter shuts down.
    os._exit(not unittest.main(exit=False).result.wasSuccessful())
