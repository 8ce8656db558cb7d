#!/usr/bin/env python3
"""Looks for what would keep a node from using many cores, and exits with 1 if a goal is missed.

  threads  configures three nodes as for 16 cores, and shows each thread's share of its node's CPU time
  pool     adds 1 ms to each disk read, and measures uncached gets on a node with two cores by the number of clients

Both work on a small machine. They cannot show contention, which needs real cores.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import os
import pathlib
import random
import re
import struct
import subprocess
import sys
import tempfile
import time

from bulk import Rows, goal, read_rows
from changes import Node, head, row

CORES = 16
LOADS = {
    "puts and gets through BatchCommands": ["--targets=troupe-batch", "--workloads=mixed", "--binary-keys"],
    "puts and gets over JSON": ["--targets=troupe", "--workloads=mixed"],
    "transfers over JSON": ["--targets=troupe", "--workloads=transfer"],
}
SAMPLES_PER_SECOND = 2
CLIENTS = (2, 4, 8, 16, 32)
READ_DELAY_US = 1000
# Larger requests go to the pool for scans.
KEYS_PER_GET = 16
INJECTOR = pathlib.Path(__file__).resolve().parent.parent / "real/src/nemesis/faulty_disk.c"

# Clock ticks of CPU time, by node, thread id and the thread's name.
Sample = dict[tuple[int, int, str], int]


def text_of(path: pathlib.Path) -> str:
    """Returns nothing for a process or thread that has just ended."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return path.read_text(errors="replace")
    return ""


def nodes_below(ancestor: int) -> list[int]:
    parents = {}
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        if stat := text_of(process / "stat"):
            parents[int(process.name)] = int(stat.rpartition(") ")[2].split()[1])
    family = [ancestor]
    for member in family:
        family += [pid for pid, parent in parents.items() if parent == member]
    return [pid for pid in family if "start" in text_of(pathlib.Path(f"/proc/{pid}/cmdline")).split("\0")]


def sample(nodes: list[int]) -> Sample:
    ticks = {}
    for node in nodes:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for thread in pathlib.Path(f"/proc/{node}/task").iterdir():
                if stat := text_of(thread / "stat"):
                    name, _, rest = stat.partition(" (")[2].rpartition(") ")
                    ticks[node, int(thread.name), name] = sum(map(int, rest.split()[11:13]))
    return ticks


def busiest_stretch(samples: list[Sample], length: int) -> Sample:
    """Returns the CPU time used under full load, which leaves out the start and the final checks."""
    pairs = zip(samples, samples[length:])
    stretches = ({key: ticks - before.get(key, 0) for key, ticks in after.items()} for before, after in pairs)
    return max(stretches, key=lambda it: sum(it.values()))


def show_shares(used: Sample) -> tuple[float, str]:
    """Prints the threads by kind. Returns the largest share and the name of a thread that is alone in its kind."""
    totals: collections.Counter[int] = collections.Counter()
    for (node, _, _), ticks in used.items():
        totals[node] += ticks
    kinds = collections.defaultdict(list)
    for (node, thread, name), ticks in used.items():
        kind = "main" if thread == node else re.sub(r"^s\d+-|\+?[-: ]?\d*$", "", name)
        kinds[kind].append((node, ticks / max(1, totals[node])))
    head("threads", "on each node", "together", "the busiest on any node", "can be multiplied")
    singles = []
    for kind, shares in sorted(kinds.items(), key=lambda it: -sum(share for _, share in it[1])):
        count = max(collections.Counter(node for node, _ in shares).values())
        together, busiest = sum(share for _, share in shares) / len(totals), max(share for _, share in shares)
        if count == 1:
            singles.append((busiest, kind))
        if together >= 0.001:
            row(kind.replace("|", " "), count, f"{together:.1%}", f"{busiest:.1%}", "yes" if count > 1 else "**no**")
    return max(singles)


def threads(options: argparse.Namespace, folder: pathlib.Path) -> bool:
    command = [options.bench, "run", "--quick", "--no-ceiling", "--clients=256", "--keys=20000", "--regions=32"]
    command += ["--verify=200", f"--duration={options.seconds}s", f"--set=node.cores={CORES}"]
    command += [f"--dir={folder}", f"--out={folder}/result.json"]
    results = []
    for title, load in LOADS.items():
        print(f"\n### {title}\n", flush=True)
        samples = []
        with subprocess.Popen(command + load, stdout=subprocess.DEVNULL) as bench:
            while bench.poll() is None:
                samples.append(sample(nodes_below(bench.pid)))
                time.sleep(1 / SAMPLES_PER_SECOND)
        if bench.returncode:
            raise SystemExit(f"the load failed with status {bench.returncode}")
        share, name = show_shares(busiest_stretch(samples, options.seconds * SAMPLES_PER_SECOND // 2))
        text = f"The busiest single thread, {name}, takes {share:.1%}; the goal is at most {1 / CORES:.2%}"
        results.append(goal(text, share <= 1 / CORES))
    return all(results)


def gets_per_second(node: Node, rows: Rows, clients: int, seconds: int) -> float:
    began = time.monotonic()

    def client(_: int) -> int:
        gets = 0
        while time.monotonic() < began + seconds:
            read_rows(node, random.sample(range(rows.count), KEYS_PER_GET))
            gets += KEYS_PER_GET
        return gets

    with concurrent.futures.ThreadPoolExecutor(clients) as executor:
        return sum(executor.map(client, range(clients))) / (time.monotonic() - began)


def pool(options: argparse.Namespace, folder: pathlib.Path) -> bool:
    library, control, rows = folder / "faulty_disk.so", folder / "control", Rows(0.1, 1000)
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, INJECTOR, "-ldl"], check=True)
    control.write_bytes(struct.pack("12xI", READ_DELAY_US).ljust(128, b"\0"))
    slow_disk = ["env", f"LD_PRELOAD={library}", f"NEMESIS_CONTROL={control}", "NEMESIS_DATA=.sst"]
    head("clients", "gets/s")
    rates = []
    with Node(options.troupe, folder, "node", "--set=storage.block-cache=4MiB", "--set=node.cores=2") as node:
        rows.load(node)
        # A clean stop leaves no rows in memtables.
        node.process.terminate()
        node.process.wait()
        node.command = [*slow_disk, *node.command]
        node.start()
        for clients in CLIENTS:
            rates.append(gets_per_second(node, rows, clients, options.seconds))
            row(clients, round(rates[-1]))
    gain = rates[-1] / rates[0]
    return goal(f"{CLIENTS[-1]} clients get {gain:.1f} times as many rows as {CLIENTS[0]}; the goal is at least 4", gain >= 4)


PARTS = {"threads": threads, "pool": pool}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bench", type=pathlib.Path, help="the troupe-bench binary, with the troupe to measure beside it")
    parser.add_argument("dir", help="where to put the data")
    parser.add_argument("parts", nargs="*", default=list(PARTS), help="the parts to run; by default, all")
    parser.add_argument("--seconds", type=int, default=20, help="the length of each measurement")
    options = parser.parse_intermixed_args()
    if not set(options.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if options.seconds <= 0:
        parser.error("--seconds must be positive")
    options.bench = options.bench.resolve()
    options.troupe = options.bench.with_name("troupe")
    os.makedirs(options.dir, exist_ok=True)
    results = []
    for name in options.parts:
        print(f"\n## {name}\n", flush=True)
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            results.append(PARTS[name](options, pathlib.Path(folder).resolve()))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
