#!/usr/bin/env python3
"""Measures watches and backups on one fresh node, and prints Markdown tables.

    changes.py TROUPE DIR watch [WATCHES]
    changes.py TROUPE DIR backup [GB]

DIR takes the data, and needs about five times GB of free space.
"""
import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import random
import re
import selectors
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time

VALUE_BYTES = 4000
ROWS_PER_PUT = 200
PROBE_KEYS = 1000
GIVEN_PORTS: set[int] = set()


def free_port(partner: int = 0) -> int:
    """Returns a port that is free, like the one `partner` above it.

    It lies below the ephemeral ports, which a connection could take before the node has started.
    """
    while True:
        port = random.randrange(22_000, 31_000)
        both = {port, port + partner}
        with contextlib.suppress(OSError):
            for each in both:
                socket.create_server(("127.0.0.1", each)).close()
            if not both & GIVEN_PORTS:
                GIVEN_PORTS.update(both)
                return port


class Node:
    def __init__(self, troupe, folder, name, *arguments):
        self.troupe, self.data, self.log = troupe, folder / name, folder / f"{name}.log"
        self.port, self.grpc = free_port(), f"127.0.0.1:{free_port()}"
        self.command = [troupe, "start", "--fast-clock", "--data", self.data, "--http", f"127.0.0.1:{self.port}"]
        settings = [f"jobs.directory={folder}/files", "regions.split-size=256MiB", "storage.flush-interval=1m"]
        self.command += ["--grpc", self.grpc, *(f"--set={it}" for it in settings), *arguments]

    def start(self):
        """Returns once the node has taken a write."""
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.command, stderr=log)
        while self.process.poll() is None:
            self.local = threading.local()
            with contextlib.suppress(OSError, AssertionError):
                self.call("POST", "/v1/kv/put", {"items": [{"key": f"probe/{i}", "value": ""} for i in range(PROBE_KEYS)]})
                return self
            time.sleep(0.02)
        raise SystemExit(f"the node did not start: {self.log.read_text()[-1000:]}")

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.data)

    def call(self, method, path, body=None):
        if time.monotonic() - getattr(self.local, "used", 0) > 5:
            self.local.connection = http.client.HTTPConnection("127.0.0.1", self.port)
        self.local.used = time.monotonic()
        self.local.connection.request(method, path, json.dumps(body).encode() if isinstance(body, dict) else body)
        response = self.local.connection.getresponse()
        text = response.read()
        assert response.status < 300, text
        return json.loads(text)

    def usage(self):
        """Returns CPU seconds and resident MiB."""
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().split()
        ticks, pages = int(fields[13]) + int(fields[14]), int(fields[23])
        return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE") >> 20

    def run_job(self, path, body):
        job = self.call("POST", path, {**body, "range": {"prefix": "row/"}})
        while job["state"] == "running":
            time.sleep(0.05)
            job = self.call("GET", f"/v1/jobs/{job['name']}")
        assert job["state"] == "done", job

    def checksum(self):
        query = {"from": {"prefix": "row/"}, "agg": [{"count": {}}, {"checksum": {}}]}
        connection = http.client.HTTPConnection("127.0.0.1", self.port)
        connection.request("POST", "/v1/query?timeout=60s", json.dumps(query), {"Accept": "application/x-ndjson"})
        lines = [json.loads(line) for line in connection.getresponse().read().splitlines() if line]
        assert lines[-1].get("done"), lines[-1]
        return lines[-2]


def row(*cells):
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def head(*titles):
    row(*titles)
    row(*["---"] * len(titles))


def percentile(seconds, share):
    return f"{sorted(seconds)[int(len(seconds) * share)] * 1000:.1f}" if seconds else ""


def schedule(rate):
    """Yields the times at which requests are due, so that latency includes time spent behind schedule."""
    due = time.monotonic()
    while True:
        due += 1 / rate
        time.sleep(max(0, due - time.monotonic()))
        yield due


def beside_clients(node, title, size, work):
    """Times `work` beside 50 puts and 50 gets a second. A slow request does not hold up the next ones."""
    done, latencies, errors = threading.Event(), {"PUT": [], "GET": []}, []

    def request(method, number, due):
        try:
            node.call(method, f"/v1/kv/keys/probe/{number % PROBE_KEYS}")
        except (AssertionError, OSError) as error:
            errors.append(error)
        latencies[method].append(time.monotonic() - due)

    def clients():
        with concurrent.futures.ThreadPoolExecutor(256) as pool:
            for number, due in enumerate(schedule(100)):
                if done.is_set():
                    return
                pool.submit(request, "GET" if number % 2 else "PUT", number // 2 + number % 2 * PROBE_KEYS // 2, due)

    thread = threading.Thread(target=clients, daemon=True)
    thread.start()
    began = time.monotonic()
    work()
    took = time.monotonic() - began
    done.set()
    thread.join()
    figures = (percentile(it, share) for it in latencies.values() for share in (0.5, 0.99))
    row(title, round(took), round(size / 1e6 / took) or "", *figures, len(errors))
    return latencies, errors


def backup(folder, gigabytes):
    rows = int(gigabytes * 1e9 / VALUE_BYTES)
    # The values are random, and repeat too far apart to compress.
    values = [base64.b64encode(os.urandom(VALUE_BYTES * 3 // 4)) for _ in range(4999)]
    size, key = rows * VALUE_BYTES, os.urandom(32).hex()
    with Node(sys.argv[1], folder, "source") as node:
        for first in range(0, rows, ROWS_PER_PUT):
            numbers = range(first, min(rows, first + ROWS_PER_PUT))
            items = (b'{"key":"row/%09d","value":"%s"}' % (i, values[i % len(values)]) for i in numbers)
            node.call("POST", "/v1/kv/put?timeout=60s", b'{"items":[%s]}' % b",".join(items))
        expected = node.checksum()
        os.sync()
        head("", "seconds", "MB/s", "put p50 ms", "put p99 ms", "get p50 ms", "get p99 ms", "errors")
        beside_clients(node, "idle", 0, lambda: time.sleep(10))

        # Links keep the files from being compacted away during the copy.
        (folder / "tables").mkdir()
        for table in node.data.rglob("*.sst"):
            os.link(table, folder / "tables" / table.name)
        stored = sum(it.stat().st_size for it in (folder / "tables").iterdir())
        copy = "cp -r --reflink=never tables copy && sync -f copy"
        beside_clients(node, "`cp` and `sync` of the SST files", stored, lambda: subprocess.check_call(copy, shell=True, cwd=folder))
        for name in "tables", "copy":
            shutil.rmtree(folder / name)
        beside_clients(node, "encrypted backup", size, lambda: node.run_job("/v1/backups", {"to": "all", "key": key}))
    with Node(sys.argv[1], folder, "target") as node:
        beside_clients(node, "restore", size, lambda: node.run_job("/v1/restores", {"from": "all", "key": key}))
        assert node.checksum() == expected
        print(f"\nThe count and checksum of the restored rows match: {expected}")


def frame(kind, flags, stream, payload):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Watches:
    """Just enough HTTP/2 to hold 100 watches on each connection. A value holds the time of its put."""

    def __init__(self, node):
        self.node, self.selector, self.delays, self.count = node, selectors.DefaultSelector(), [], 0
        threading.Thread(target=self.read, daemon=True).start()

    def add(self, keys):
        for first in range(0, len(keys), 100):
            connection, window = socket.create_connection(("127.0.0.1", self.node.port)), struct.pack(">I", 1 << 30)
            connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"\0\4" + window) + frame(8, 0, 0, window))
            group, received = keys[first : first + 100], b""
            for i, key in enumerate(group):
                path = f"/v1/watch?key={key}".encode()
                connection.sendall(frame(1, 5, 2 * i + 1, b"\x82\x86\x01\x09localhost\x04" + bytes([len(path)]) + path))
            while received.count(b'"resolved"') < len(group):
                received += connection.recv(1 << 16)
                assert b'"code"' not in received, received
            self.selector.register(connection, selectors.EVENT_READ, [b""])
        self.count += len(keys)

    def read(self):
        while True:
            for ready, _ in self.selector.select(0.1):
                try:
                    text, _, ready.data[0] = (ready.data[0] + ready.fileobj.recv(1 << 20)).rpartition(b"\n")
                except OSError:
                    return
                now = time.monotonic()
                self.delays += [now - float(it) for it in re.findall(rb'"value":"([\d.]+)"', text)]


def watch(folder, count):
    with Node(sys.argv[1], folder, "node") as node:
        watches = Watches(node)

        def measure(rate, keys, receivers):
            watches.delays, before, began = [], node.usage()[0], time.monotonic()
            for _ in zip(range(rate * 10), schedule(rate)):
                node.call("PUT", f"/v1/kv/keys/{random.choice(keys)}", str(time.monotonic()).encode())
            time.sleep(max(0, began + 10 - time.monotonic()))
            while len(watches.delays) < rate * 10 * receivers:
                assert time.monotonic() < began + 60, "events are missing"
                time.sleep(0.01)
            (cpu, memory), delays = node.usage(), watches.delays
            busy = round((cpu - before) / (time.monotonic() - began) * 100)
            row(watches.count, rate, len(delays) // 10, busy, memory, percentile(delays, 0.5), percentile(delays, 0.99))

        head("watches", "puts/s", "events/s", "CPU %", "MiB", "delay p50 ms", "p99 ms")
        keys = [f"k{i}" for i in range(int(count))]
        for total in 0, 100, len(keys):
            watches.add(keys[watches.count : total])
            measure(0, keys, 0)
            measure(200, keys[: total or 100], min(total, 1))
        watches.add(["shared"] * 5000)
        measure(2, ["shared"], 5000)


if __name__ == "__main__":
    if len(sys.argv) < 4 or sys.argv[3] not in ("watch", "backup"):
        raise SystemExit(__doc__)
    os.makedirs(sys.argv[2], exist_ok=True)
    with tempfile.TemporaryDirectory(dir=sys.argv[2]) as scratch:
        measurement, default = {"watch": (watch, 10_000), "backup": (backup, 10)}[sys.argv[3]]
        measurement(pathlib.Path(scratch), float(sys.argv[4]) if sys.argv[4:] else default)
