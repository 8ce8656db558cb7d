"""Transfers, a watch, a scan and a lock go on while the node that they use is killed, twice."""

import random
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from itertools import count, islice

from cluster import URLS, shell, wait_until
from troupe import Client

# The first bytes spread the accounts over the Regions.
ACCOUNTS = [bytes([first]) + b"/account" for first in range(0x10, 0x100, 0x20)]
OPENING = 100
PAUSE = 0.05


class Kills(unittest.TestCase):
    def setUp(self):
        self.db = Client(URLS, timeout=90)
        self.addCleanup(self.db.close)
        self.stop = threading.Event()
        self.transfers = {"requests": [], "steps": []}
        self.events = []

    def transfer(self, kind):
        """Moves money, and counts each transfer in a key of its own, which shows any that ran twice."""
        seeded = random.Random(kind)
        for number in count():
            if self.stop.wait(PAUSE):
                return
            source, target = seeded.sample(ACCOUNTS, 2)
            changes = {source: -1, target: 1, f"receipt/{kind}/{number}".encode(): 1}

            def read_and_write(txn, changes=changes):
                for key, by in changes.items():
                    row = txn.get(key)
                    txn.put(key, str(by + (int(row.value) if row else 0)))

            if kind == "steps":
                self.db.transact(read_and_write)
            else:
                self.db.txn([{"add": {"key": key, "by": by}} for key, by in changes.items()])
            self.transfers[kind].append(changes)

    def follow(self, watch):
        for event in watch:
            if event.key == b"receipt/end":
                return
            if event.key in ACCOUNTS or event.key.startswith(b"receipt/"):
                self.events.append(event)

    def wait_for_progress(self, tasks):
        goals = [(done, len(done) + 5) for done in [*self.transfers.values(), self.events]]

        def has_progressed():
            for task in tasks:
                self.assertFalse(task.done() and not task.result())
            return all(len(done) >= goal for done, goal in goals)

        wait_until("the transfers and the watch make progress", has_progressed)

    def test_everything_stays_right(self):
        opened = self.db.txn([{"put": {"key": key, "value": str(OPENING)}} for key in ACCOUNTS]).version
        watch, scan = self.db.watch(old=True), self.db.scan(page_size=1)
        pool = ThreadPoolExecutor()
        for cleanup in pool.shutdown, watch.stop, self.stop.set:
            self.addCleanup(cleanup)
        snapshot = []

        def scan_accounts(number):
            snapshot.extend(islice((row for row in scan if row.key in ACCOUNTS), number))

        scan_accounts(1)
        tasks = [*(pool.submit(self.transfer, kind) for kind in self.transfers), pool.submit(self.follow, watch)]
        with self.db.lock("leader") as lock:
            for node in 1, 2:
                self.wait_for_progress(tasks)
                shell(f"kill_node {node}")
                scan_accounts(2)
                self.wait_for_progress(tasks)
                shell(f"restart_node {node}; wait_ready 60 {node}")
            wait_until("the lock is renewed", lambda: lock.held)
            self.assertEqual(self.db.get("leader").version, lock.token)
        scan_accounts(None)
        self.stop.set()
        for task in tasks[:-1]:
            task.result()
        self.db.put("receipt/end", "1")
        tasks[-1].result(90)

        self.assertEqual([(row.key, row.version) for row in snapshot], [(key, opened) for key in ACCOUNTS])
        transfers = [changes for done in self.transfers.values() for changes in done]
        expected = dict.fromkeys(ACCOUNTS, OPENING)
        for changes in transfers:
            expected |= {key: expected.get(key, 0) + by for key, by in changes.items()}
        stored = [*map(self.db.get, ACCOUNTS), *self.db.scan("receipt/")]
        self.assertEqual({row.key: int(row.value) for row in stored}, expected | {b"receipt/end": 1})

        # A gap or a repeat would break the chain of old values.
        replayed = dict.fromkeys(ACCOUNTS, str(OPENING).encode())
        for event in self.events:
            self.assertEqual(event.old, replayed.get(event.key), event)
            replayed[event.key] = event.value
        self.assertEqual({key: int(value) for key, value in replayed.items()}, expected)
        self.assertEqual(len(self.events), 3 * len(transfers))
