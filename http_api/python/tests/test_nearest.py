"""Real probes and a real cluster. Proxies add distance to the probes' clock, so that no test depends on speed."""

import socket
import subprocess
import sys
import threading
import unittest
import uuid
from functools import partial
from itertools import islice
from types import SimpleNamespace
from unittest import mock

from cluster import DOWN, URLS, wait_until
from proxy import Proxy, forward, lose_reply, lose_request
from troupe import Client, OutcomeUnknown
from troupe.choice import Choice
from troupe.probe import Measurement, Probe


def probes():
    return [thread for thread in threading.enumerate() if isinstance(thread, Probe)]


def join_probes():
    wait_until("the probes end", lambda: not probes())


class Nearest(unittest.TestCase):
    def setUp(self):
        self.key = f"nearest/{uuid.uuid4()}/"
        self.now, self.delays, self.requests = 0, {}, []
        self.patch("troupe.nodes.Choice", partial(Choice, clock=lambda: self.now))
        self.patch("troupe.probe.time", SimpleNamespace(perf_counter=self.probe_clock))
        self.patch("troupe.probe.TIMEOUT", 600)
        self.patch("troupe.probe.STOP_TIMEOUT", 90)
        self.far, self.near = self.proxy(URLS[0], 0.1), self.proxy(URLS[1], 0.001)

    def patch(self, name, value):
        patch = mock.patch(name, value)
        patch.start()
        self.addCleanup(patch.stop)

    def probe_clock(self):
        """Stands still, except for the delays that the probe's own proxy has added."""
        return self.delays.get(threading.current_thread().name.rpartition(":")[2], 0)

    def add_delay(self, proxy, seconds):
        port = str(proxy.server_port)
        self.delays[port] = self.delays.get(port, 0) + seconds

    def proxy(self, url, round_trip):
        proxy = Proxy(url)
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)

        def delay(exchange):
            self.add_delay(proxy, round_trip)
            self.requests.append((proxy, exchange))
            forward(exchange)

        proxy.always("", delay)
        return proxy

    def silent_node(self):
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        listener.settimeout(90)
        return listener, f"127.0.0.1:{listener.getsockname()[1]}"

    def client(self, *urls):
        db = Client(urls or [self.far.url, self.near.url])
        self.addCleanup(db.close)
        return db

    def measure(self, db):
        """Lets the probes become due and run."""
        self.now += 1000
        db.get(self.key)
        join_probes()

    def move_to_near(self, db):
        # A real node is briefly unready during an election.
        wait_until("the near node is used", lambda: self.measure(db) or self.served("/v1/kv/get")[-1] is self.near)

    def served(self, path):
        return [proxy for proxy, exchange in self.requests if path in exchange.path]

    def test_a_probe_tells_distance_and_readiness(self):
        def measure(port):
            probe = Probe("127.0.0.1", port, "", None)
            probe.start()
            probe.join()
            return probe.result

        def delayed(seconds):
            return lambda exchange: (self.add_delay(self.far, seconds), forward(exchange))

        self.far.once("/livez", *map(delayed, [0.12, 0.9, 0.1, 0.13, 0.11]))
        self.far.once("/readyz", lambda exchange: exchange.send_error(503))
        self.near.once("/readyz", lambda exchange: (exchange.send_response(200), exchange.end_headers()))
        far, near = measure(self.far.server_port), measure(self.near.server_port)
        self.assertEqual([(round(it.round_trip, 6), it.is_ready) for it in (far, near)], [(0.1, False), (0.001, True)])
        self.assertAlmostEqual(far.jitter, 0.03)
        self.near.once("/livez", lambda exchange: exchange.send_error(502), lose_reply)
        for port in self.near.server_port, self.near.server_port, int(DOWN.rpartition(":")[2]):
            self.assertEqual(measure(port), Measurement(None, False))

    def test_requests_return_after_a_failover_and_a_lost_write_is_not_resent(self):
        db = self.client()
        self.move_to_near(db)
        self.near.once("POST /v1/txn$", lose_reply)
        add = {"then": [{"add": {"key": self.key, "by": 1}}]}
        self.assertRaises(OutcomeUnknown, db.request, "POST", "/v1/txn", add)
        self.assertEqual(db.get(self.key).value, b"1")
        self.assertIs(self.served("/v1/kv/get")[-1], self.far)
        self.move_to_near(db)

    def test_a_transaction_continues_on_the_nearer_node(self):
        def work(txn):
            txn.add(self.key, 1)
            self.move_to_near(db)
            return txn.add(self.key, 1)

        db = self.client()
        self.assertEqual((db.transact(work), db.get(self.key).value), (2, b"2"))
        self.assertEqual(self.served("/v1/txns"), [self.far, self.far, self.near, self.near])

    def test_a_watch_moves_between_two_changes_of_one_transaction(self):
        db, keys = self.client(), [f"{self.key}{n}".encode() for n in range(5)]
        watch = db.watch(self.key)
        db.txn([{"put": {"key": key, "value": ""}} for key in keys[:-1]])
        events = list(islice(watch, 2))
        self.move_to_near(db)
        db.put(keys[-1], "")
        self.assertEqual([event.key for event in [*events, *islice(watch, 3)]], keys)
        self.assertEqual(self.served("/v1/watch"), [self.far, self.near])
        watch.stop()
        self.assertEqual(list(watch), [])

    def test_probes_carry_no_token(self):
        db = Client([self.far.url, self.near.url], token="secret")
        self.addCleanup(db.close)
        self.far.once("/v1/", lose_request)
        self.now += 1000
        self.assertRaises(OutcomeUnknown, db.request, "POST", "/v1/txn", {})
        join_probes()
        sent = [exchange.headers["Authorization"] for _, exchange in self.requests if "/v1/" not in exchange.path]
        self.assertEqual(set(sent), {None})

    def test_a_silent_node_delays_no_request_and_close_ends_its_probe(self):
        # With TLS, the probe waits in the handshake.
        for scheme in "http", "https":
            listener, address = self.silent_node()
            db = self.client(self.near.url, f"{scheme}://{address}")
            self.now += 1000
            # A closed client can be used again.
            for _ in range(2):
                db.get(self.key)
                with listener.accept()[0] as connection:
                    connection.settimeout(90)
                    self.assertTrue(connection.recv(1) and probes())
                    db.close()
                    self.assertEqual(probes(), [])
                    while connection.recv(65536):
                        pass

    def test_close_ends_a_probe_that_is_still_connecting(self):
        is_waiting = threading.Event()
        self.patch("selectors.DefaultSelector.select", lambda *_: is_waiting.set())
        db = self.client(URLS[0], DOWN)
        self.now += 1000
        db.get(self.key)
        self.assertTrue(is_waiting.wait(90))
        db.close()
        self.assertEqual(probes(), [])

    def test_both_sides_of_a_fork_measure_again_and_can_exit(self):
        program = """
import os, sys, threading, troupe, troupe.choice, troupe.probe
troupe.choice.FIRST_PROBE_DELAY, troupe.probe.TIMEOUT, troupe.probe.STOP_TIMEOUT = 0, 600, 90
db = troupe.Client(sys.argv[1:])
db.get("a")
child = os.fork()
assert threading.active_count() == 1
other = threading.Thread(target=db.get, args=["a"])
other.start()
other.join()
assert any(thread.name.endswith(sys.argv[2]) for thread in threading.enumerate())
assert child == 0 or os.waitpid(child, 0)[1] == 0
"""
        command = [sys.executable, "-W", "error::DeprecationWarning", "-c", program, URLS[0], self.silent_node()[1]]
        done = subprocess.run(command, capture_output=True, timeout=90, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, b""))
