#!/usr/bin/env python3
"""Counts the instructions that one of three nodes executes for each kind of request, and compares them with
expected.json. Unlike time, the counts hardly depend on the machine's load. See docs/internals/testing.md.

Usage: count.py TROUPE_BINARY. With UPDATE_GOLDEN=1, it rewrites expected.json.
"""
import http.client
import json
import os
import platform
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from itertools import pairwise
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "scenarios"))
from batch_commands import Stream

EXPECTED = Path(__file__).with_name("expected.json")
TOLERANCE = 0.15
TIME_LIMIT_SECONDS = 900
# The second cheapest counts. Many rounds include work that is done every few seconds, and in the cheapest, a timer may be late.
ROUNDS = 7
KEYS = 10
BATCHES, BATCH = 10, 32
VALUE = b"v" * 256
# Under valgrind, the demo's fast timers would cost more than the requests, and start elections.
# `raft.support` also paces the identity guard's beats, and `pd.store-silent-after` the clock checks.
# With `raft.batch-wait`, the counts would depend on the time between requests.
# The node would also count as sick, and lose its leaders.
SETTINGS = """
    raft.tick=1s raft.lease=9s raft.support=60s raft.sleep-after=1h raft.resolve-interval=10s
    pd.store-heartbeat=10s pd.store-silent-after=15m pd.region-heartbeat=20s gc.interval=1m gc.safe-point-trust=2m
    storage.flush-interval=1h storage.log-purge-interval=1m actors.threads=1 actors.network-threads=0
    http.workers=1 http.slow-request=1m http.keep-alive=10m limits.deadline-default=1m raft.batch-wait=0s
    actors.health-checks=false
""".split()


def wait_for(find):
    while not (found := find()):
        time.sleep(0.2)
    return found


class Node:
    """The first node of a demo, restarted under valgrind."""

    def __init__(self, description, folder, log):
        self.grpc = description["grpc"]
        self.idle_rate = None
        self.connection = http.client.HTTPConnection(description["http"].removeprefix("http://"), timeout=90)
        os.kill(description["pid"], signal.SIGKILL)
        wait_for(lambda: not Path(f"/proc/{description['pid']}").exists())
        self.pipes = f"--vgdb-prefix={folder}/vgdb"
        valgrind = ["valgrind", "--tool=callgrind", "--fair-sched=yes", self.pipes, "--callgrind-out-file=/dev/null"]
        self.process = subprocess.Popen(valgrind + description["command"], stdout=log, stderr=log)

    def attempt(self, method, path, body=None):
        assert self.process.poll() is None, "the node has exited"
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

        self.idle_rate = None
        return wait_for(move_one)

    def executed(self):
        """Returns the number of instructions so far, in all threads."""
        command = ["vgdb", self.pipes, f"--pid={self.process.pid}", "--max-invoke-ms=0", "status", "internal"]
        status = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        return sum(map(int, re.findall(r"^events-\d+: (\d+)", status, re.MULTILINE)))

    def rounds(self, run):
        """Returns the instructions and the seconds of each of several calls of `run`."""
        totals = [(self.executed(), time.monotonic())]
        for _ in range(ROUNDS):
            run()
            totals.append((self.executed(), time.monotonic()))
        return [(after - before, ended - began) for (before, began), (after, ended) in pairwise(totals)]

    def cost(self, operations, run):
        """Returns the instructions for each of the `operations` in one call of `run`.

        Timers add instructions while time passes, which on a slow machine would be a third of the count.
        """
        if self.idle_rate is None:
            self.idle_rate = statistics.median(count / seconds for count, seconds in self.rounds(lambda: time.sleep(1)))
        counts = sorted(count - self.idle_rate * seconds for count, seconds in self.rounds(run))
        return round(counts[1] / operations)


def measure(node, cost=Node.cost):
    def repeat(requests, method, path, body=None):
        return cost(node, requests, lambda: [node.call(method, path.format(i % KEYS), body) for i in range(requests)])

    def put(space):
        return repeat(2 * KEYS, "PUT", f"/v1/{space}/keys/{{}}", VALUE)

    def get(space):
        return repeat(10 * KEYS, "GET", f"/v1/{space}/keys/{{}}?raw")

    def batches(call):
        # Between rounds, nobody would answer the server's pings.
        with closing(Stream(node.grpc, raw_region)) as stream:
            for batch in range(BATCHES):
                call(stream, [f"batch/{batch}/{i}".encode() for i in range(BATCH)], VALUE)

    transfer = json.dumps({"then": [{"add": {"key": "from", "by": -1}}, {"add": {"key": "to", "by": 1}}]})
    raw_region, _, _ = node.move_leaders(1)
    counts = {
        "batched put": cost(node, BATCHES * BATCH, lambda: batches(Stream.put)),
        "batched get": cost(node, BATCHES * BATCH, lambda: batches(Stream.get)),
        "raw scan of 100 rows": repeat(KEYS, "GET", "/v1/raw/scan?prefix=batch/&limit=100"),
        "raw put": put("raw"),
        "raw get": get("raw"),
        "kv put": put("kv"),
        "kv get": get("kv"),
        "transfer": repeat(KEYS, "POST", "/v1/txn", transfer),
    }
    node.move_leaders(2)
    return counts | {"forwarded raw put": put("raw"), "forwarded raw get": get("raw")}


def count(troupe, folder, log, cost=Node.cost, options=()):
    control = Path(folder, "control.json")
    command = [troupe, "demo", "--processes", "--fixed-regions", f"--keep={folder}", f"--control-file={control}"]
    command += [f"--set={setting}" for setting in SETTINGS] + list(options)
    with ExitStack() as stack:
        demo = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        stack.callback(demo.terminate)

        # The demo prints commands to try once it has seen that all nodes are ready.
        wait_for(lambda: demo.poll() is not None or "curl " in Path(log.name).read_text())
        assert demo.poll() is None, "the demo has exited"
        first, _, _ = json.loads(control.read_text())["nodes"]
        node = Node(first, folder, log)
        stack.enter_context(node.process)
        stack.callback(node.process.kill)
        return measure(node, cost)


def stop(number, _):
    raise TimeoutError("took too long") if number == signal.SIGALRM else SystemExit(1)


def main(troupe):
    if platform.machine() != "x86_64":
        return print("skipped: the expected instruction counts are for x86-64")
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGALRM, stop)
    signal.alarm(TIME_LIMIT_SECONDS)
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("a") as log:
        try:
            counts = count(troupe, folder, log)
        except Exception:
            print(Path(log.name).read_text()[-5000:], file=sys.stderr)
            raise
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
