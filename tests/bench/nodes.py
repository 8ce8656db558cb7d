#!/usr/bin/env python3
"""Grows a cluster of real processes under load, kills a zone, and shrinks the cluster again.

Prints what a node costs at each size. Exits with 1 if an acknowledged write is lost, or a step does not end.
"""
import argparse
import concurrent.futures
import contextlib
import http.client
import itertools
import os
import pathlib
import random
import re
import statistics
import sys
import tempfile
import threading
import time

from bulk import goal, happens, process
from changes import Node, head, percentile, row

ZONES = "abc"
CLIENTS = 8
REQUESTS_PER_SECOND = 100
# Nodes keep their default timers. Only the pace of moves is raised, because the Regions are tiny.
SETTINGS = [
    "node.memory=1GiB",
    "raft.max-entry-bytes=32MiB",
    "schedule.snapshot-interval=0s",
    "schedule.snapshots-per-store=64",
    "schedule.transfers-per-store=128",
    "schedule.cooldown=10s",
    "snapshot.concurrent-send=128",
    "snapshot.concurrent-receive=64",
]
FAILURES = (OSError, AssertionError, http.client.HTTPException)


def tcp_packets() -> int:
    """Returns how many the whole machine has sent."""
    names, values = (line.split() for line in pathlib.Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("OutSegs")])


class Member(Node):
    def __init__(self, troupe: pathlib.Path, folder: pathlib.Path, number: int, *arguments: str) -> None:
        super().__init__(troupe, folder, f"node-{number}")
        self.zone = ZONES[number % len(ZONES)]
        self.command = [troupe, "start", "--data", self.data, "--http", f"127.0.0.1:{self.port}", "--grpc", self.grpc]
        self.command += [f"--label=zone={self.zone}", *(f"--set={it}" for it in SETTINGS), *arguments]

    def metric(self, name: str, labels: str = "") -> float:
        """Returns the sum of the samples whose labels match."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return sum(map(float, re.findall(rf"^{name}\{{.*{labels}.*\}} (\S+)", text, re.MULTILINE)))

    def totals(self) -> tuple[float, float, float]:
        """Returns its CPU seconds, its actors' messages, and the seconds that PD's actors have worked."""
        pd = self.metric("troupe_actor_busy_seconds_total", 'kind="(?:pd|scheduler)')
        return self.usage()[0], self.metric("troupe_actor_handled_total"), pd

    def sockets(self) -> int:
        count = 0
        for file in pathlib.Path(f"/proc/{self.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                count += os.readlink(file).startswith("socket:")
        return count


class Load:
    """Puts new keys into random Regions, through the nodes of the zones that are never killed."""

    def __init__(self, gateways: list[Member]) -> None:
        self.gateways, self.done = gateways, threading.Event()
        self.written: list[str] = []
        self.seconds: list[float] = []
        self.failures = 0
        for number in range(CLIENTS):
            threading.Thread(target=self.client, args=(number,), daemon=True).start()

    def client(self, number: int) -> None:
        letters = random.Random(number)
        for count in itertools.count():
            key = "".join(letters.choices("0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz", k=2))
            key, began, node = f"{key}-{number}-{count}", time.monotonic(), letters.choice(self.gateways)
            try:
                node.call("PUT", f"/v1/kv/keys/{key}", b"v" * 100)
                self.written.append(key)
            except FAILURES:
                node.local.used = 0
                self.failures += 1
            self.seconds.append(time.monotonic() - began)
            if self.done.wait(began + CLIENTS / REQUESTS_PER_SECOND - time.monotonic()):
                return

    def take(self) -> tuple[str, int]:
        """Returns the p99 in milliseconds and the failures since the last call."""
        seconds, failures, self.seconds, self.failures = self.seconds, self.failures, [], 0
        return percentile(seconds, 0.99), failures

    def lost(self) -> int:
        self.done.set()
        written, missing = list(self.written), 0
        for keys in itertools.batched(written, 200, strict=False):
            rows = self.gateways[0].call("POST", "/v1/kv/get?timeout=60s", {"keys": keys})["items"]
            missing += len(keys) - sum(bool(it) and it.get("value") == "v" * 100 for it in rows)
        return missing


class Run:
    def __init__(self, options: argparse.Namespace, folder: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.options, self.folder, self.stack = options, folder, stack
        self.nodes: list[Member] = []
        founding = ["--set=cluster.bootstrap-stores=3", f"--set=cluster.bootstrap-regions={options.regions // 2}"]
        self.settings = [f"--set={it}" for it in options.set]
        first = Member(options.troupe, folder, 0, *founding, *self.settings)
        # It takes no write until the other two have joined.
        founder = threading.Thread(target=self.add, args=(first,))
        founder.start()
        self.join(first, range(1, 3))
        founder.join()
        self.nodes.sort(key=lambda node: node.zone)
        self.load = Load(self.nodes[:2])

    def add(self, node: Member) -> None:
        self.stack.callback(lambda: node.kill())
        self.nodes.append(node.start())

    def join(self, seed: Member, numbers: range) -> None:
        arguments = f"--join=127.0.0.1:{seed.port}", *self.settings
        new = [Member(self.options.troupe, self.folder, it, *arguments) for it in numbers]
        with concurrent.futures.ThreadPoolExecutor(len(ZONES)) as pool:
            # Raises the error of a node that does not start.
            list(pool.map(self.add, new))

    def stores(self) -> list[dict]:
        with contextlib.suppress(*FAILURES):
            return [it for it in self.nodes[0].call("GET", "/v1/stores")["items"] if it["state"] != "removed"]
        self.nodes[0].local.used = 0
        return []

    def is_balanced(self) -> bool:
        counts = [it["regions"] or 0 for it in self.stores()]
        # The smallest Store may lag for long, because PD spares one that has been slow.
        return len(counts) == len(self.nodes) and min(counts) > 0 and max(counts) <= 1.25 * statistics.mean(counts)

    def insist(self, method: str, path: str, body: object = None) -> None:
        """Repeats a call to PD, which a saturated machine may not answer in time."""

        def succeeds() -> bool:
            with contextlib.suppress(*FAILURES):
                self.nodes[0].call(method, path, body)
                return True
            self.nodes[0].local.used = 0
            return False

        if not happens(succeeds, 120):
            raise SystemExit(f"{method} {path} keeps failing")

    def set_balancing(self, is_on: bool) -> None:
        for name in ("balance-regions", "balance-leaders"):
            self.insist("PUT", f"/v1/schedulers/{name}", {"enabled": is_on})

    def wait(self, what: str, condition) -> None:
        began = time.monotonic()
        self.load.take()
        if not happens(lambda: time.sleep(2) or condition(), self.options.patience):
            raise SystemExit(f"{what} did not end in {self.options.patience} s: {[it['regions'] for it in self.stores()]}")
        p99, failures = self.load.take()
        print(f"{what}: {time.monotonic() - began:.0f} s, p99 {p99} ms, {failures} failed", file=sys.stderr, flush=True)

    def measure(self, title: str, nodes: list[Member]) -> None:
        # The last moves end, and their Regions fall asleep.
        self.set_balancing(is_on=False)
        time.sleep(self.options.seconds)
        self.load.take()
        before, packets, began = [node.totals() for node in nodes], tcp_packets(), time.monotonic()
        time.sleep(self.options.seconds)
        packets = tcp_packets() - packets
        after, seconds = [node.totals() for node in nodes], time.monotonic() - began
        cpu, messages, pd = ([(b[i] - a[i]) / seconds for a, b in zip(before, after, strict=True)] for i in range(3))
        sockets = statistics.median(node.sockets() for node in nodes)
        memory = statistics.median(process(node, "status")["RssAnon"] for node in nodes) / 1024
        usual: tuple[object, ...] = f"{statistics.median(cpu):.1%}", round(statistics.median(messages)), round(packets / seconds / len(nodes))
        usual += round(sockets), round(memory)
        row(title, *usual, f"{sum(pd):.2%}", *self.load.take())
        self.set_balancing(is_on=True)

    def grow(self) -> None:
        for size in self.options.sizes:
            self.join(self.nodes[0], range(len(self.nodes), size))
            self.wait(f"balancing {size} nodes", self.is_balanced)
            self.measure(str(size), self.nodes)

    def lose_a_zone(self) -> None:
        lost = [node for node in self.nodes if node.zone == ZONES[-1]]
        for node in lost:
            node.kill()

        def is_led() -> bool:
            return sum(it["leaders"] or 0 for it in self.stores() if it["labels"]["zone"] != ZONES[-1]) >= self.options.regions

        self.wait("the failover of a zone", is_led)
        self.measure(f"{len(self.nodes)}, one zone down", [node for node in self.nodes if node not in lost])
        for node in lost:
            node.start()

    def shrink(self) -> None:
        leaving = {it["id"] for it in self.stores() if it["node"] > 3}
        for store in leaving:
            self.insist("PATCH", f"/v1/stores/{store}", {"state": "leaving"})
        self.wait("shrinking to 3 nodes", lambda: leaving <= {it["id"] for it in self.stores() if it["regions"] == 0})
        for store in leaving:
            self.insist("DELETE", f"/v1/stores/{store}")
        for node in self.nodes[3:]:
            node.kill()
        self.measure("3 again", self.nodes[:3])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("troupe", type=pathlib.Path, help="the binary to measure")
    parser.add_argument("dir", help="where to put the data")
    parser.add_argument("--sizes", type=int, nargs="+", default=[3, 9, 30], help="the numbers of nodes, ascending")
    parser.add_argument("--regions", type=int, default=20_000)
    parser.add_argument("--seconds", type=int, default=30, help="the length of each measurement")
    parser.add_argument("--patience", type=int, default=7200, help="the seconds that each step may take")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for every node")
    options = parser.parse_args()
    options.troupe = options.troupe.absolute()
    if options.sizes != sorted(options.sizes) or any(size <= 0 or size % len(ZONES) for size in options.sizes):
        parser.error("--sizes must be ascending multiples of 3")
    if options.regions < 2 or options.regions % 2 or options.seconds <= 0:
        parser.error("--regions must be even, and it and --seconds positive")
    os.makedirs(options.dir, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, contextlib.ExitStack() as stack:
        run = Run(options, pathlib.Path(folder).resolve(), stack)
        head("nodes", "CPU of a node", "its messages/s", "packets/s", "sockets", "MiB", "PD's CPU", "p99 ms", "failed")
        run.grow()
        run.lose_a_zone()
        run.shrink()
        lost = run.load.lost()
        sys.exit(0 if goal(f"{lost} of {len(run.load.written)} acknowledged writes are lost; the goal is none", lost == 0) else 1)


if __name__ == "__main__":
    main()
