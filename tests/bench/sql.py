#!/usr/bin/env python3
"""Runs SQL workloads through TiDB on Troupe, an older Troupe and TiKV in turn, and prints Markdown tables.

Each run gets fresh nodes with a replica on each, equal memory, synced writes and automatic splits.
Supply fully optimised binaries. This also needs sysbench and the client of MySQL or MariaDB.

A transaction of TPC-C is a new order, with its share of the other kinds; one of TPC-H is a query.
"""
import argparse
import contextlib
import dataclasses
import json
import os
import re
import signal
import statistics
import sys
import time
from pathlib import Path

from changes import head, row
from clusters import (
    HOST,
    Cluster,
    Process,
    add_programs,
    check_programs,
    clusters_in_turn,
    output_of,
    program,
)

SYSBENCH = ["oltp_point_select", "oltp_write_only", "oltp_read_write"]
WORKLOADS = [*SYSBENCH, "tpcc", "tpch"]
QUICK = {"runs": 1, "seconds": 10, "warm_up": 3, "tables": 2, "rows": 10_000, "warehouses": 1}


def number_in(pattern: str, text: str) -> float:
    found = re.search(pattern, text, re.MULTILINE)
    if not found or float(found[1]) == 0:
        raise SystemExit(f"the load generator completed no transactions:\n{text[-2000:]}")
    return float(found[1])


@dataclasses.dataclass
class Driver:
    """Runs the load generators."""

    cluster: Cluster
    options: argparse.Namespace
    # Of the latest run; 0 for TPC-H.
    p99_ms: float = 0

    def sysbench(self, workload: str, *arguments: str) -> str:
        server = [f"--mysql-host={HOST}", f"--mysql-port={self.cluster.sql_port}", "--mysql-user=root", "--db-driver=mysql"]
        data = [f"--tables={self.options.tables}", f"--table-size={self.options.rows}", "--auto-inc=off", "--rand-type=uniform"]
        return output_of("sysbench", workload, *server, *data, *arguments)

    def go_tpc(self, workload: str, *arguments: str) -> str:
        size = f"--warehouses={self.options.warehouses}" if workload == "tpcc" else f"--sf={self.options.scale}"
        server = [f"--host={HOST}", f"--port={self.cluster.sql_port}", f"--db={workload}"]
        text = output_of(self.options.go_tpc, workload, *arguments, size, *server)
        # It exits with 0 even if a worker has given up.
        if re.search(r"(execute|check) \w+ failed", text):
            raise SystemExit(f"go-tpc failed:\n{text[-2000:]}")
        return text

    def prepare(self, workload: str) -> None:
        database = "sbtest" if workload in SYSBENCH else workload
        list_tables = f"SELECT table_name FROM information_schema.tables WHERE table_schema = '{database}' AND table_type = 'BASE TABLE'"
        if self.cluster.sql(list_tables).strip():
            return
        if workload in SYSBENCH:
            self.sysbench(workload, f"--threads={min(self.options.tables, 8)}", "prepare")
        else:
            self.go_tpc(workload, "prepare", "--threads=8")
        for table in self.cluster.sql(list_tables).split():
            self.cluster.sql(f"ANALYZE TABLE {database}.{table} ALL COLUMNS")

    def run(self, workload: str, seconds: int) -> float:
        """Returns the number of transactions. TPC-H runs each query once, however long that takes."""
        threads = f"--threads={self.options.threads}"
        if workload in SYSBENCH:
            text = self.sysbench(workload, threads, f"--time={seconds}", "--percentile=99", "run")
            self.p99_ms = number_in(r"99th percentile:\s+([\d.]+)", text)
            return number_in(r"transactions:\s+(\d+)", text)
        if workload == "tpcc":
            text = self.go_tpc(workload, "run", threads, f"--time={seconds}s")
            self.p99_ms = number_in(r"^\[Summary\] NEW_ORDER - .*? 99th\(ms\): ([\d.]+)", text)
            return number_in(r"^\[Summary\] NEW_ORDER - .*?Count: (\d+)", text)
        queries = self.options.queries.split(",")
        text = self.go_tpc(workload, "run", "--threads=1", f"--queries={self.options.queries}", f"--count={len(queries)}")
        if len(re.findall(r"^\[Summary\] Q\d+:", text, re.MULTILINE)) != len(set(queries)):
            raise SystemExit(f"not all queries completed:\n{text[-2000:]}")
        return len(queries)


def cpu_seconds(stat: Path) -> float:
    fields = stat.read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Meter:
    """Measures one process from now on."""

    def __init__(self, process: Process) -> None:
        self.proc = Path(f"/proc/{process.pid}")
        # Resets the peak of resident memory.
        (self.proc / "clear_refs").write_text("5")
        self.cpu_before = cpu_seconds(self.proc / "stat")
        self.threads_before = self.threads()

    def threads(self) -> dict[tuple[str, str], float]:
        """Returns CPU seconds by id and name."""
        found = {}
        for task in (self.proc / "task").iterdir():
            # The thread may have ended.
            with contextlib.suppress(OSError):
                found[task.name, (task / "comm").read_text().strip()] = cpu_seconds(task / "stat")
        return found

    def cpu(self) -> float:
        return cpu_seconds(self.proc / "stat") - self.cpu_before

    def busiest_thread(self) -> tuple[float, str]:
        """Returns its share of the process's CPU time, and its name."""
        used = {key: seconds - self.threads_before.get(key, 0) for key, seconds in self.threads().items()}
        busiest = max(used, key=used.__getitem__)
        # A bar in the name would end the table's cell.
        name = "main" if busiest[0] == self.proc.name else busiest[1].partition("|")[0]
        return used[busiest] / max(self.cpu(), 0.01), name

    def peak_mib(self) -> float:
        return int((self.proc / "status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


@dataclasses.dataclass
class Result:
    per_second: float
    store_cpu_us: float
    tidb_cpu_us: float
    peak_mib: float
    busiest_share: float
    busiest_name: str
    p99_ms: float
    stored_mib: float


def measure(driver: Driver, workload: str) -> Result:
    cluster, options = driver.cluster, driver.options
    driver.prepare(workload)
    # TiDB would answer much of a second pass of TPC-H from its cache of results.
    if options.warm_up and workload != "tpch":
        driver.run(workload, options.warm_up)
    os.sync()
    cluster.check_alive()
    stores = {name: Meter(process) for name, process in cluster.processes.items()}
    tidb, began = stores.pop("tidb"), time.monotonic()
    count = driver.run(workload, options.seconds)
    seconds = time.monotonic() - began
    cluster.check_alive()
    # On a node with little to do, the share says nothing about a bottleneck.
    busiest = max((it for name, it in stores.items() if name != "pd"), key=Meter.cpu)
    cpu, peak = sum(it.cpu() for it in stores.values()), sum(it.peak_mib() for it in stores.values())
    return Result(count / seconds, cpu / count * 1e6, tidb.cpu() / count * 1e6, peak, *busiest.busiest_thread(), driver.p99_ms, cluster.stored_mib())


def report(workload: str, results: dict[str, list[Result]]) -> None:
    def median(runs: list[Result], field: str) -> float:
        return float(statistics.median(getattr(it, field) for it in runs))

    print(f"\n## {workload}\n")
    head("", "transactions/s [min..max]", "p99 ms", "stores' CPU µs each", "TiDB's CPU µs each", "stores' peak MiB", "a node's MiB on disk", "busiest thread")
    for name, runs in results.items():
        rates = [it.per_second for it in runs]
        digits = 0 if min(rates) >= 100 else 3
        rate = f"{median(runs, 'per_second'):,.{digits}f} [{min(rates):,.{digits}f}..{max(rates):,.{digits}f}]"
        figures = (f"{median(runs, it):,.0f}" for it in ("p99_ms", "store_cpu_us", "tidb_cpu_us", "peak_mib", "stored_mib"))
        row(name, rate, *figures, f"{median(runs, 'busiest_share'):.0%} ({statistics.mode(it.busiest_name for it in runs)})")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="where to put the data, and sql.json with the figures of each run")
    parser.add_argument("workloads", nargs="*", help=f"of {', '.join(WORKLOADS)}; by default, all that can run")
    add_programs(parser)
    parser.add_argument("--go-tpc", type=program, help="the load generator for tpcc and tpch")
    parser.add_argument("--quick", action="store_true", help="change the defaults to one short run with little data")
    parser.add_argument("--cgroup", type=Path, help="a cgroup in which to limit each node to --memory, including its page cache")
    parser.add_argument("--sql", action="append", default=[], help="a statement to run before loading, such as SET GLOBAL")
    counts = {
        "nodes": (3, "storage nodes, and replicas"),
        "runs": (3, "runs of each contender"),
        "seconds": (60, "length of a measurement"),
        "warm-up": (30, "seconds of load before it, except for TPC-H"),
        "threads": (32, "clients of sysbench and TPC-C"),
        "tables": (8, "sysbench's tables"),
        "rows": (100_000, "rows in each"),
        "warehouses": (10, "size of TPC-C"),
        "scale": (1, "scale factor of TPC-H"),
        "memory": (4096, "MiB for each node, of which the block cache gets 45%% without --cgroup"),
        "cores": (0, "size Troupe's nodes for this many cores; 0 for all, as TiKV does"),
    }
    for name, (default, meaning) in counts.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{meaning} (%(default)s)")
    parser.add_argument("--queries", default=",".join(f"q{it}" for it in range(1, 23)), help="TPC-H's queries, such as q1,q6")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for the nodes of --troupe")
    if parser.parse_intermixed_args().quick:
        parser.set_defaults(**QUICK)
    options = parser.parse_intermixed_args()
    options.workloads = list(dict.fromkeys(options.workloads or (WORKLOADS if options.go_tpc else SYSBENCH)))
    for name in counts:
        least = {"warm-up": 0, "cores": 0, "memory": 256}.get(name, 1)
        if getattr(options, name.replace("-", "_")) < least:
            parser.error(f"--{name} must be at least {least}")
    if not set(options.workloads) <= set(WORKLOADS):
        parser.error(f"the workloads are {', '.join(WORKLOADS)}")
    if not re.fullmatch(r"(q(2[0-2]|1\d|[1-9]),)+", options.queries + ","):
        parser.error("--queries takes names from q1 to q22, separated by commas")
    if not options.go_tpc and set(options.workloads) - set(SYSBENCH):
        parser.error("tpcc and tpch need --go-tpc")
    check_programs(parser, options, ["mysql", "sysbench"] if set(options.workloads) & set(SYSBENCH) else ["mysql"])
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    results: dict[str, dict[str, list[Result]]] = {it: {} for it in options.workloads}
    with contextlib.closing(clusters_in_turn(options)) as clusters:
        for run, name, cluster in clusters:
            for statement in options.sql:
                cluster.sql(statement)
            for workload in options.workloads:
                result = measure(Driver(cluster, options), workload)
                results[workload].setdefault(name, []).append(result)
                print(f"run {run}, {name}, {workload}: {result.per_second:,.2f} a second", file=sys.stderr, flush=True)
                (options.dir / "sql.json").write_text(json.dumps(results, default=dataclasses.asdict, indent=1))
    for workload, by_contender in results.items():
        report(workload, by_contender)


if __name__ == "__main__":
    main()
