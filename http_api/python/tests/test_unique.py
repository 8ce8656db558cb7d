"""Transfers and a unique index stay right while nodes are killed, during the build and after it."""

import json
import random
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from cluster import URLS, shell, wait_until
from troupe import Client, Refused

ACCOUNTS = [f"member/account/{number}" for number in range(8)]
OPENING = 100
PAUSE = 0.05
INDEX = "/v1/indexes/by-handle"


class Unique(unittest.TestCase):
    def setUp(self):
        self.db = Client(URLS, timeout=90)
        self.addCleanup(self.db.close)
        self.stop = threading.Event()
        self.transfers = {"optimistic": [], "pessimistic": []}
        self.races = []

    def build(self):
        self.db.request("PUT", INDEX, {"prefix": "member/", "fields": ["json.handle"], "unique": True}, repeatable=True)

    def built(self):
        wait_until("the build ends", lambda: self.db.request("GET", INDEX)["state"] != "building")
        return self.db.request("GET", INDEX)

    def transfer(self, mode):
        """Moves money between two accounts, which also swap their handles."""
        seeded = random.Random(mode)
        while not self.stop.wait(PAUSE):
            pair = seeded.sample(ACCOUNTS, 2)

            def move(txn, pair=pair):
                old = {key: json.loads(txn.get(key, for_update=True).value) for key in sorted(pair)}
                for key, other, by in (*pair, -1), (*reversed(pair), 1):
                    txn.put(key, json.dumps({"handle": old[other]["handle"], "balance": old[key]["balance"] + by}))

            self.db.transact(move, mode=mode)
            self.transfers[mode].append(pair)

    def sign_up(self, key, handle):
        """Returns the key that has the handle afterwards."""
        try:
            self.db.put(key, json.dumps({"handle": handle}))
        except Refused as refused:
            self.assertEqual((refused.code, refused.problem["context"]["index"]), ("ALREADY_EXISTS", "by-handle"))
            return refused.problem["context"]["owner"]
        return key

    def race(self):
        """Three clients want the same new handle, and a fourth wants one that the accounts pass around."""
        with ThreadPoolExecutor() as pool:
            for number in count():
                if self.stop.wait(PAUSE):
                    return
                keys = [f"member/new/{number}/{rival}" for rival in "abc"]
                thief = pool.submit(self.sign_up, "member/thief", ACCOUNTS[number % len(ACCOUNTS)])
                owners = set(pool.map(self.sign_up, keys, [number] * len(keys)))
                self.assertEqual(len(owners), 1, owners)
                self.assertIn(thief.result(), ACCOUNTS)
                self.races.append(owners.pop())

    def wait_for_progress(self, tasks, logs):
        goals = [(done, len(done) + 3) for done in logs]

        def has_progressed():
            for task in tasks:
                self.assertFalse(task.done() and not task.result())
            return all(len(done) >= goal for done, goal in goals)

        wait_until("the clients make progress", has_progressed)

    def test_everything_stays_right(self):
        for key in ACCOUNTS:
            self.db.put(key, json.dumps({"handle": key, "balance": OPENING}))
        twins = ["member/twin/1", "member/twin/2"]
        for key in twins:
            self.db.put(key, json.dumps({"handle": "twin"}))
        pool = ThreadPoolExecutor()
        for cleanup in pool.shutdown, self.stop.set:
            self.addCleanup(cleanup)
        tasks, logs = [pool.submit(self.transfer, mode) for mode in self.transfers], [*self.transfers.values()]

        self.build()
        self.assertEqual(self.built()["duplicate"], {"value": '"twin"', "keys": twins})
        self.db.put("member/copy", json.dumps({"handle": ACCOUNTS[0]}))
        for key in "member/copy", *twins:
            self.db.delete(key)

        self.build()
        shell("kill_node 1")
        self.assertEqual(self.built()["state"], "ready")
        shell("restart_node 1; wait_ready 60 1")
        tasks.append(pool.submit(self.race))
        logs.append(self.races)
        for node in 2, 3:
            self.wait_for_progress(tasks, logs)
            shell(f"kill_node {node}")
            self.wait_for_progress(tasks, logs)
            shell(f"restart_node {node}; wait_ready 60 {node}")
        self.stop.set()
        for task in tasks:
            task.result()

        stored = {row.key.decode(): json.loads(row.value) for row in self.db.scan("member/")}
        balances = dict.fromkeys(ACCOUNTS, OPENING)
        for source, target in (pair for done in self.transfers.values() for pair in done):
            balances[source] -= 1
            balances[target] += 1
        self.assertEqual({key: stored[key]["balance"] for key in ACCOUNTS}, balances)
        self.assertCountEqual([stored[key]["handle"] for key in ACCOUNTS], ACCOUNTS)
        signed_up = {key: document["handle"] for key, document in stored.items() if key not in ACCOUNTS}
        self.assertEqual(signed_up, {key: number for number, key in enumerate(self.races)})
        for key, document in stored.items():
            self.assertEqual(self.sign_up("member/late", document["handle"]), key)
        query = {"from": {"prefix": "member/"}, "index": "by-handle", "order_by": ["json.handle"], "select": ["key"]}
        rows = self.db.request("POST", "/v1/query", query, repeatable=True)["rows"]
        self.assertCountEqual([row[0] for row in rows], stored)
