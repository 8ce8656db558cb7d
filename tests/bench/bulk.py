#!/usr/bin/env python3
"""Measures bulk work on fresh nodes, prints Markdown tables, and exits with 1 if a goal is missed.

  restore  restores 1 GB with this build and with the one given by --old
  drop     loads ten million rows (1.14 GB), and drops them with UnsafeDestroyRange
  collect  updates 1% of 5 GB, restarts, and counts the bytes that garbage collection moves
  growth   compares memory and restart time at 2 and 20 GB
  tails    measures an import and a restore of 2 GB beside other clients, and their p99
  order    imports the same 200 MB of CSV in several orders, and compares CPU time and memory
  blobs    puts 2 GB of random 64 KiB values, overwrites twice as much at random, and counts the bytes written

Sizes count keys and values. Except in `blobs`, half of each value is random, so the files take a little over half as much.
"""
import argparse
import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

from changes import Node, beside_clients, head, percentile, row

KEY_BYTES = len("row/0000000000")
BLOCK_ROWS = 1000
MIN_FREE_BYTES = 2e9


class Rows:
    """Numbered rows, generated a block at a time so that the client takes little CPU from the nodes."""

    def __init__(self, gigabytes, value_bytes):
        self.value_bytes = value_bytes
        self.blocks = max(10, round(gigabytes * 1e9 / (KEY_BYTES + value_bytes) / BLOCK_ROWS))
        self.count = self.blocks * BLOCK_ROWS
        self.bytes = self.count * (KEY_BYTES + value_bytes)

    def lines(self, blocks):
        def line(number):
            value = base64.b64encode(os.urandom(self.value_bytes * 3 // 8)).ljust(self.value_bytes, b".")
            return b'{"key":"row/#%03d","value":"%s"}\n' % (number, value)

        # Values repeat after 16 MB, which is too far apart to compress.
        distinct = min(len(blocks), 16_000 // self.value_bytes + 1)
        templates = [b"".join(map(line, range(BLOCK_ROWS))).split(b"#") for _ in range(distinct)]
        return ((b"%07d" % block).join(templates[block % distinct]) for block in blocks)

    def load(self, node, blocks=None):
        """Imports the blocks, by default all, and returns the seconds taken."""
        blocks = range(self.blocks) if blocks is None else blocks
        lines, began = self.lines(blocks), time.monotonic()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port)) as connection:
            # If the node stops reading, its response says why.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.request("POST", "/v1/kv/import?timeout=60s", while_there_is_room(node.data, lines))
            last = json.loads(connection.getresponse().read().splitlines()[-1])
        assert last.get("done") and last["rows"] == len(blocks) * BLOCK_ROWS, last
        return time.monotonic() - began


def while_there_is_room(folder, chunks):
    for chunk in chunks:
        if shutil.disk_usage(folder).free < MIN_FREE_BYTES:
            raise SystemExit("the disk is nearly full; choose a smaller --gb")
        yield chunk


def timed(work, *arguments):
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def happens(condition, seconds):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True


def goal(text, is_met):
    print(f"\n{text}: {'met' if is_met else 'MISSED'}.", flush=True)
    return is_met


@contextlib.contextmanager
def cluster(troupe, folder, nodes):
    """Yields the first node, once every Region has its replicas."""
    # Old and new builds get the same cache on every machine, and the data outgrows it.
    cache = "--set=storage.block-cache=256MiB"
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(Node(troupe, folder, "node-1", cache))
        for number in range(2, nodes + 1):
            stack.enter_context(Node(troupe, folder, f"node-{number}", cache, f"--join=127.0.0.1:{first.port}"))

        def is_replicated():
            regions = first.call("GET", "/v1/regions")["items"]
            return all(sum(peer["role"] == "voter" for peer in it["peers"]) >= min(nodes, 3) for it in regions)

        assert happens(is_replicated, 120), "the Regions did not get their replicas"
        yield first


def engine(node):
    """Returns the properties of the storage engine."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port)) as connection:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    return {name: float(value) for name, value in re.findall(r'troupe_engine\{.*property="(\w+)".*\} (\S+)', text)}


def process(node, file):
    """Returns the numbers in one of the node's files under /proc."""
    text = pathlib.Path(f"/proc/{node.process.pid}/{file}").read_text()
    return {name: int(value) for name, value in re.findall(r"(\w+):\s+(\d+)", text)}


def file_bytes(node):
    total = 0
    for table in node.data.rglob("*.sst"):
        with contextlib.suppress(FileNotFoundError):
            total += table.stat().st_size
    return total


def settle(node):
    """Waits for three seconds in which the node reads and writes next to nothing."""

    def is_quiet():
        before = process(node, "io")
        time.sleep(3)
        after = process(node, "io")
        return sum(after[it] - before[it] for it in ("rchar", "wchar")) < 1e6

    assert happens(is_quiet, 1800), "the node did not come to rest"


def restore(options, folder, rows):
    head("build", "seconds", "MB/s", "CPU seconds of the first node")
    seconds = {}
    for name, troupe in ("old", options.old), ("new", options.troupe):
        with cluster(troupe, folder, 1) as node:
            rows.load(node)
            expected = node.checksum()
            node.run_job("/v1/backups", {"to": "all"})
        with cluster(troupe, folder, options.nodes) as node:
            os.sync()
            cpu = node.usage()[0]
            took = seconds[name] = timed(node.run_job, "/v1/restores", {"from": "all"})
            row(name, f"{took:.1f}", round(rows.bytes / 1e6 / took), f"{node.usage()[0] - cpu:.1f}")
            assert node.checksum() == expected
        shutil.rmtree(folder / "files")
    ratio = seconds["old"] / seconds["new"]
    return goal(f"{ratio:.1f} times as fast; the goal is at least 3", ratio >= 3)


def destroy_rows(node):
    # The fields are a context for API V2, and the start and end in the transactional space.
    request = b"\x0a\x03\xa8\x01\x02" + b"\x12\x08x\0\0\0row/" + b"\x1a\x08x\0\0\0row0"
    command = ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-H", "Content-Type: application/grpc"]
    command += ["--data-binary", "@-", f"http://{node.grpc}/tikvpb.Tikv/UnsafeDestroyRange"]
    response = subprocess.check_output(command, input=len(request).to_bytes(5, "big") + request)
    assert response == bytes(5), f"the drop failed: {response!r}"


def drop(options, folder, rows):
    with cluster(options.troupe, folder, options.nodes) as node:
        loading = rows.load(node)
        before, dropping = file_bytes(node), timed(destroy_rows, node)
        began = time.monotonic()
        assert node.call("GET", "/v1/kv/scan?prefix=row/&timeout=60s")["items"] == []
        assert node.call("GET", "/v1/kv/scan?prefix=probe/")["items"] != []
        is_freed = happens(lambda: file_bytes(node) <= before / 10, 180)
        head("load seconds", "drop seconds", "files before, MB", "files after, MB", "seconds until then")
        row(f"{loading:.1f}", f"{dropping:.3f}", before // 10**6, file_bytes(node) // 10**6, round(time.monotonic() - began))
    is_fast = goal(f"The drop takes {dropping / loading:.2%} of the load; the goal is under 1%", dropping < loading / 100)
    return goal("Nine tenths of the files are freed within three minutes", is_freed) and is_fast


def collect(options, folder, rows):
    with cluster(options.troupe, folder, 1) as node:
        rows.load(node)
        middle = rows.blocks // 2
        rows.load(node, range(middle, middle + max(1, rows.blocks // 100)))
        settle(node)
        # A clean stop leaves no log to replay, whose writes would be counted.
        node.process.terminate()
        node.process.wait()
        stored = file_bytes(node)
        # Each round scans 100,000 records for expired values, so rounds must come at the default pace.
        node.command.append("--set=gc.interval=1m")
        before = process(node.start(), "io")
        safe_point = node.call("POST", "/v1/gc", {"safe_point": "-1ms"})["txn_safe_point"]
        assert happens(lambda: int(node.call("GET", "/v1/gc")["gc_safe_point"]) >= int(safe_point), 300)
        # The Store hears of the safe point with its next heartbeat.
        settle(node)
        assert happens(lambda: not any(map(engine(node).__getitem__, ["gc_spans_waiting", "gc_keys_waiting"])), 1800)
        settle(node)
        counts, after = engine(node), process(node, "io")
    moved = {
        "the collector, by its own count": (counts["gc_read_bytes"], counts["gc_written_bytes"]),
        "the whole process once it serves, by the kernel's count": tuple(after[it] - before[it] for it in ("rchar", "wchar")),
    }
    head("", "MB read", "MB written", f"share of {stored // 10**6} MB of files")
    for name, (read, written) in moved.items():
        row(name, f"{read / 1e6:.1f}", f"{written / 1e6:.1f}", f"{(read + written) / stored:.2%}")
    share, removed = max(map(sum, moved.values())) / stored, int(counts["gc_records_dropped"])
    return goal(f"Collection removed {removed:,} records and moved {share:.2%} of the data; the goal is under 5%", share < 0.05)


def read_rows(node, numbers):
    items = node.call("POST", "/v1/kv/get?timeout=60s", {"keys": [f"row/{it:010}" for it in numbers]})["items"]
    assert sum("value" in it for it in items) == len(numbers), "rows are missing"


def restart(node, count):
    """Returns the seconds from a start with a cold page cache until a write and reads all over the data succeed."""
    node.kill()
    os.sync()
    for path in filter(pathlib.Path.is_file, node.data.rglob("*")):
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return timed(lambda: read_rows(node.start(), range(0, count, count // 250)))


def memory_limit(node):
    """Returns the sum of the node's memory budgets, in MiB."""
    values = {it["key"]: it["value"] for it in node.call("GET", "/v1/config/explain")["items"]}

    def mib(key):
        return int(values[key][:-3]) << {"MiB": 0, "GiB": 10}[values[key][-3:]]

    keys = "storage.block-cache", "raft.log-memory", "limits.in-flight-bytes", "actors.recorder-bytes"
    # The column families share the memory of four write buffers.
    return 4 * mib("storage.write-buffer") + sum(map(mib, keys))


def growth(options, folder, rows):
    head("GB", "files, GB", "load MB/s", "peak MiB loading", "peak MiB reading", "restart after the load, s", "later restarts, s")
    peaks: list[int] = []
    restarts = []
    with cluster(options.troupe, folder, 1) as node:
        for blocks in range(rows.blocks // 10), range(rows.blocks // 10, rows.blocks):
            count, block_bytes = blocks.stop * BLOCK_ROWS, rows.bytes / rows.blocks
            rate = len(blocks) * block_bytes / 1e6 / rows.load(node, blocks)
            settle(node)
            peaks.append(process(node, "status")["VmHWM"] >> 10)
            first = restart(node, count)
            # Enough random reads to fill the block cache.
            for _ in range(min(100, blocks.stop)):
                read_rows(node, random.sample(range(count), 1000))
            peaks.append(process(node, "status")["VmHWM"] >> 10)
            restarts.append((first, statistics.median(restart(node, count) for _ in range(3))))
            sizes = (f"{it / 1e9:.2f}" for it in (blocks.stop * block_bytes, file_bytes(node)))
            row(*sizes, round(rate), *peaks[-2:], *(f"{it:.2f}" for it in restarts[-1]))
        limit = memory_limit(node)
    ratio = max(large / small for small, large in zip(*restarts))
    fits = goal(f"Memory peaks at {max(peaks)} MiB; the goal is the sum of its budgets, {limit} MiB", max(peaks) <= limit)
    return goal(f"A restart takes up to {ratio:.2f} times as long; the goal is under 2", ratio < 2) and fits


def rate_and_p99(node: Node, title: str, rows: Rows, work: Callable[[], object]) -> tuple[float, float]:
    """Returns the MB/s of `work`, and the higher p99 of puts and gets beside it, in milliseconds."""
    os.sync()
    beside_clients(node, "idle", 0, lambda: time.sleep(5))
    seconds: list[float] = []
    busy, errors = beside_clients(node, title, rows.bytes, lambda: seconds.append(timed(work)))
    assert not errors, errors[0]
    return rows.bytes / 1e6 / seconds[0], max(float(percentile(it, 0.99)) for it in busy.values())


def import_file(node: Node, *arguments: str) -> dict[str, object]:
    command = [node.troupe, "--url", f"127.0.0.1:{node.port}", "--output", "json", "kv", "import", *arguments]
    ended = subprocess.run(command, capture_output=True, check=False)
    assert ended.returncode == 0, ended.stderr
    return dict(json.loads(ended.stdout))


def tails(options, folder, rows):
    # Another process sends the rows, or it would delay the clients in this one.
    with open(folder / "rows.ndjson", "wb") as file:
        file.writelines(while_there_is_room(folder, rows.lines(range(rows.blocks))))
    head("", "seconds", "MB/s", "put p50 ms", "put p99 ms", "get p50 ms", "get p99 ms", "errors")
    with cluster(options.troupe, folder, options.nodes) as node:
        rate, importing = rate_and_p99(node, "import", rows, lambda: import_file(node, file.name))
        os.remove(file.name)
        node.run_job("/v1/backups", {"to": "all"})
    with cluster(options.troupe, folder, options.nodes) as node:
        _, restoring = rate_and_p99(node, "restore", rows, lambda: node.run_job("/v1/restores", {"from": "all"}))
    is_fast = goal(f"The import runs at {rate:.0f} MB/s; the goal is at least 40", rate >= 40)
    text = f"p99 is {importing:.0f} ms in an import, and {restoring:.0f} ms in a restore; the goal is under 50"
    return goal(text, max(importing, restoring) < 50) and is_fast


def shuffled(count: int) -> Iterator[int]:
    """Yields every number below `count` in a scattered order, without holding them in memory."""
    bits = max(2, count.bit_length())
    mask = (1 << bits) - 1
    for number in range(mask + 1):
        for _ in range(2):
            number = number * 0x9E3779B97F4A7C15 & mask
            number ^= number >> bits // 2
        if number < count:
            yield number


def nearly_sorted(count: int) -> Iterator[int]:
    """One row in a hundred changes places with a distant one."""
    last = (count - 1) // 100 * 100
    return (it if it % 100 else last - it for it in range(count))


ORDERS: dict[str, Callable[[int], Iterator[int]]] = {
    "sorted": lambda count: iter(range(count)),
    "shuffled": shuffled,
    "reversed": lambda count: reversed(range(count)),
    "nearly sorted": nearly_sorted,
}


def order(options: argparse.Namespace, folder: pathlib.Path, rows: Rows) -> bool:
    # The id and the other cells take 24 bytes of a line. Notes repeat too far apart to compress.
    length = max(1, rows.value_bytes - 10)
    notes = [b"n" + base64.b32encode(os.urandom(length))[: length - 1] for _ in range(16_000_000 // length + 1)]
    head("order", "seconds", "node's CPU seconds", "client's CPU seconds", "node's peak MiB", "CPU time against sorted")
    cpu: dict[str, float] = {}
    checksums = set()
    for name, numbers in ORDERS.items():
        lines = (b"k%010d,Oslo,%03d.50,%s\n" % (it, 100 + it % 900, notes[it % len(notes)]) for it in numbers(rows.count))
        with open(folder / "rows.csv", "wb") as file:
            file.write(b"id,city,total,note\n")
            file.writelines(while_there_is_room(folder, map(b"".join, itertools.batched(lines, BLOCK_ROWS))))
        os.sync()
        with cluster(options.troupe, folder, 1) as node:
            before, began = node.usage()[0], time.monotonic()
            client = -sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            end = import_file(node, file.name, "--key", "id", "--prefix", "row/")
            seconds = time.monotonic() - began
            client += sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            assert end["rows"] == rows.count, end
            checksums.add(end["checksum"])
            # The compactions that an import leaves behind are part of its cost.
            settle(node)
            used, peak = node.usage()[0] - before, process(node, "status")["VmHWM"] >> 10
        cpu[name] = used + client
        row(name, f"{seconds:.1f}", f"{used:.1f}", f"{client:.1f}", peak, f"{cpu[name] / cpu['sorted']:.2f}")
    assert len(checksums) == 1, checksums
    ratio = max(cpu.values()) / cpu["sorted"]
    return goal(f"The worst order takes {ratio:.2f} times the CPU time of a sorted file; the goal is at most 2", ratio <= 2)


def blobs(options: argparse.Namespace, folder: pathlib.Path, rows: Rows) -> bool:
    clients, count, size = 4, rows.count, rows.value_bytes

    def value(version: int) -> bytes:
        return random.Random(version).randbytes(size)

    def write(client: int) -> dict[int, int]:
        """Returns the last version of each of the client's keys."""
        own, dice, versions = list(range(client, count, clients)), random.Random(client), {}
        dice.shuffle(own)
        for key in while_there_is_room(folder, own + dice.choices(own, k=2 * len(own))):
            versions[key] = dice.getrandbits(63)
            node.call("PUT", f"/v1/raw/keys/row-{key:08}", value(versions[key]))
        return versions

    with cluster(options.troupe, folder, 1) as node, concurrent.futures.ThreadPoolExecutor(clients) as pool:
        written, cpu, began = process(node, "io")["wchar"], node.usage()[0], time.monotonic()
        versions = {key: version for part in pool.map(write, range(clients)) for key, version in part.items()}
        seconds = time.monotonic() - began
        settle(node)
        assert happens(lambda: not engine(node).get("blob_garbage_bytes_waiting"), 600), "the garbage stays"
        ratio, cpu = (process(node, "io")["wchar"] - written) / (3 * count * size), node.usage()[0] - cpu
        stored = sum(engine(node).get(name, 0) for name in ("live_sst_bytes", "blob_file_bytes")) / (count * size)
        head("seconds", "CPU µs for each put", "bytes written for each byte put", "bytes stored for each live byte")
        row(f"{seconds:.0f}", round(cpu * 1e6 / (3 * count)), f"{ratio:.2f}", f"{stored:.2f}")
        node.kill()
        node.start()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port)) as connection:
            for key, version in versions.items():
                connection.request("GET", f"/v1/raw/keys/row-{key:08}?raw")
                assert connection.getresponse().read() == value(version), f"key {key} has a wrong value"
    return goal(f"The node wrote {ratio:.2f} times what was put; the goal is at most 2.5", ratio <= 2.5)


# The function, GB and bytes per value. Short values live in the commit records, which is collection's worst case.
PARTS = {
    "restore": (restore, 1, 1000),
    "drop": (drop, 1.14, 100),
    "collect": (collect, 5, 240),
    "growth": (growth, 20, 1000),
    "tails": (tails, 2, 1000),
    "order": (order, 0.2, 80),
    "blobs": (blobs, 2, 65536),
}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("troupe", help="the binary to measure")
    parser.add_argument("dir", help="where to put the data")
    parser.add_argument("parts", nargs="*", default=list(PARTS), help="the parts to run; by default, all")
    parser.add_argument("--old", help="an older binary, built in the same way; restore needs it")
    parser.add_argument("--gb", type=float, help="the size of the data; growth starts with a tenth of it")
    parser.add_argument("--value-bytes", type=int, help="the size of each value")
    parser.add_argument("--nodes", type=int, default=1, help="the number of nodes for restore, drop and tails")
    options = parser.parse_intermixed_args()
    if not set(options.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if "restore" in options.parts and not options.old:
        parser.error("restore needs --old BINARY")
    if any(it is not None and it <= 0 for it in (options.gb, options.value_bytes, options.nodes)):
        parser.error("--gb, --value-bytes and --nodes must be positive")
    os.makedirs(options.dir, exist_ok=True)
    results = []
    for name in options.parts:
        measure, gigabytes, value_bytes = PARTS[name]
        rows = Rows(options.gb or gigabytes, options.value_bytes or value_bytes)
        print(f"\n## {name}: {rows.count:,} values of {rows.value_bytes:,} bytes\n", flush=True)
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            results.append(measure(options, pathlib.Path(folder).resolve(), rows))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
