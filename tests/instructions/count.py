#!/usr/bin/env python3
"""Counts the instructions that one of three nodes executes for each kind of request, and compares them with
expected.json. Unlike time, the counts hardly depend on the machine's load. See docs/TESTING.md.

Usage: count.py TROUPE_BINARY. With UPDATE_GOLDEN=1, it rewrites expected.json.
"""
import http.client
import json
import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import pairwise, takewhile
from pathlib import Path

sys.dont_write_bytecode = True
from batch_commands import Stream

EXPECTED = Path(__file__).with_name("expected.json")
TOLERANCE = 0.15
# Timers and other background work only add instructions, so the cheapest round counts.
ROUNDS = 5
KEYS = 10
BATCH = 32
VALUE = b"v" * 256
# Under valgrind, the demo's fast timers would cost more than the requests, and start elections.
SETTINGS = """
    raft.tick=1s raft.lease=9s raft.support=9s raft.sleep-after=1h raft.resolve-interval=10s
    pd.store-heartbeat=10s pd.store-silent-after=1m pd.region-heartbeat=20s gc.interval=1m gc.safe-point-trust=2m
    storage.flush-interval=1h storage.log-purge-interval=1m actors.threads=1 actors.network-threads=0
    http.workers=1 http.slow-request=1m http.keep-alive=10m limits.deadline-default=1m
""".split()


def wait_for(what, find):
    deadline = time.monotonic() + 120
    while not (found := find()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)
    return found


class Node:
    """The first node of a demo, restarted under valgrind."""

    def __init__(self, description, folder):
        self.grpc = description["grpc"]
        self.connection = http.client.HTTPConnection(description["http"].removeprefix("http://"), timeout=90)
        os.kill(description["pid"], signal.SIGKILL)
        wait_for("the node to stop", lambda: not Path(f"/proc/{description['pid']}").exists())
        valgrind = ["valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={folder}/profile"]
        self.log = Path(folder, "log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen(valgrind + description["command"], stdout=log, stderr=log)

    def attempt(self, method, path, body=None):
        assert self.process.poll() is None, self.log.read_text()
        try:
            self.connection.request(method, path, body)
            response = self.connection.getresponse()
            return response.status < 300, response.read()
        except ConnectionError as error:
            self.connection.close()
            return False, error

    def call(self, method, path, body=None):
        succeeded, answer = self.attempt(method, path, body)
        assert succeeded, f"{method} {path}: {answer}"
        return answer

    def move_leaders(self, store):
        """Moves every leader to `store`, including PD's, and returns the Regions."""

        def move_one():
            succeeded, answer = self.attempt("GET", "/v1/regions")
            regions = json.loads(answer)["items"] if succeeded else []
            for region in regions:
                if (region["leader"] or {}).get("store") != store:
                    self.attempt("POST", f"/v1/regions/{region['id']}/transfer-leader", json.dumps({"store": store}))
                    return None
            return regions if len(regions) == 3 else None

        return wait_for(f"the leaders to move to Store {store}", move_one)

    def executed(self):
        """Returns the number of instructions so far, in all threads."""
        command = ["vgdb", f"--pid={self.process.pid}", "--max-invoke-ms=0", "status", "internal"]
        status = subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout
        return sum(map(int, re.findall(r"^events-\d+: (\d+)", status, re.MULTILINE)))

    def cost(self, requests, send):
        """Returns the instructions for one call of `send`, which gets the number of a key."""
        totals = [self.executed()]
        for _ in range(ROUNDS):
            for number in range(requests):
                send(number % KEYS)
            totals.append(self.executed())
        return min(after - before for before, after in pairwise(totals)) // requests


def measure(node):
    def put(space):
        return node.cost(2 * KEYS, lambda i: node.call("PUT", f"/v1/{space}/keys/{i}", VALUE))

    def get(space):
        return node.cost(10 * KEYS, lambda i: node.call("GET", f"/v1/{space}/keys/{i}?raw"))

    def batched(call):
        return node.cost(KEYS, lambda i: call([f"batch/{i}/{j}".encode() for j in range(BATCH)], VALUE)) // BATCH

    transfer = json.dumps({"then": [{"add": {"key": "from", "by": -1}}, {"add": {"key": "to", "by": 1}}]})
    raw_region, _, _ = node.move_leaders(1)
    stream = Stream(node.grpc, raw_region)
    counts = {
        "batched put": batched(stream.put),
        "batched get": batched(stream.get),
        "raw scan of 100 rows": node.cost(KEYS, lambda _: node.call("GET", "/v1/raw/scan?limit=100")),
        "raw put": put("raw"),
        "raw get": get("raw"),
        "kv put": put("kv"),
        "kv get": get("kv"),
        "transfer": node.cost(KEYS, lambda _: node.call("POST", "/v1/txn", transfer)),
    }
    node.move_leaders(2)
    return counts | {"raw put on a follower": put("raw"), "raw get on a follower": get("raw")}


def count(troupe):
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        control = Path(folder, "control.json")
        command = [troupe, "demo", "--processes", "--fixed-regions", f"--keep={folder}", f"--control-file={control}"]
        command += [f"--set={setting}" for setting in SETTINGS]
        demo = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
        stack.callback(demo.terminate)
        banner = b"".join(takewhile(lambda line: line != b"Kill a node:\n", demo.stdout))
        assert b"curl" in banner, banner.decode()
        node = Node(json.loads(control.read_text())["nodes"][0], folder)
        stack.enter_context(node.process)
        stack.callback(node.process.kill)
        return measure(node)


def main(troupe):
    if platform.machine() != "x86_64":
        return print("skipped: the expected instruction counts are for x86-64")
    counts = count(troupe)
    if os.environ.get("UPDATE_GOLDEN"):
        EXPECTED.write_text(json.dumps(counts, indent=2) + "\n")
    expected = json.loads(EXPECTED.read_text())
    changes = {name: found / expected[name] - 1 for name, found in counts.items()}
    print(f"{'OPERATION':22}{'INSTRUCTIONS':>13}{'EXPECTED':>11}{'CHANGE':>8}")
    for name, change in changes.items():
        print(f"{name:22}{counts[name]:13,}{expected[name]:11,}{change:+8.1%}")
    if changed := [name for name, change in changes.items() if abs(change) > TOLERANCE]:
        sys.exit(
            f"changed by more than {TOLERANCE:.0%}: {', '.join(changed)}\n"
            "If this is intended, run `UPDATE_GOLDEN=1 make instructions`, and explain it in the commit."
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
