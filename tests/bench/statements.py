#!/usr/bin/env python3
"""Runs statements that touch many rows through TiDB on Troupe and its peers in turn, and prints their time.

The clusters are those of clusters.py, except that TiDB builds indexes from files, as it does by default. For that,
a tenth of the data's file system must be free. This needs sysbench and the client of MySQL or MariaDB.
"""
import argparse
import contextlib
import signal
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from changes import head, row
from clusters import Cluster, add_programs, check_programs, clusters_in_turn
from sql import Driver, Meter

TABLES = [f"sbtest{it}" for it in range(1, 5)]
# Lets the commits of secondary keys and the flushes end before the next step.
PAUSE_SECONDS = 10


def steps(cluster: Cluster, options: argparse.Namespace) -> dict[str, Callable[[], object]]:
    def sql(*statements: str) -> Callable[[], object]:
        return lambda: cluster.sql(";".join(["USE sbtest", *statements]))

    scans = ["SELECT k % 100, COUNT(*), MAX(c) FROM {} GROUP BY 1", "SELECT id FROM {} WHERE c LIKE '%1234%' ORDER BY pad LIMIT 10"]
    changed = options.rows * 2 // 5
    return {
        "insert": lambda: Driver(cluster, options).sysbench("oltp_read_write", f"--threads={len(TABLES)}", "--create-secondary=off", "prepare"),
        "index": sql(*(f"CREATE INDEX k ON {it}(k)" for it in TABLES[:2])),
        "analyse": sql(f"ANALYZE TABLE {', '.join(TABLES)}"),
        "scan": sql(*(scan.format(it) for it in TABLES for scan in scans)),
        "update": sql(f"UPDATE {TABLES[0]} SET k = k + 1 WHERE id <= {changed}"),
        "delete": sql(f"DELETE FROM {TABLES[1]} WHERE id <= {changed}"),
    }


def measure(cluster: Cluster, step: Callable[[], object]) -> tuple[float, float]:
    """Returns the step's seconds, and the CPU seconds of all servers except TiDB."""
    meters = [Meter(process) for name, process in cluster.processes.items() if name != "tidb"]
    began = time.monotonic()
    step()
    cluster.check_alive()
    return time.monotonic() - began, sum(it.cpu() for it in meters)


def spread(values: tuple[float, ...]) -> str:
    return f"{statistics.median(values):.1f} [{min(values):.1f}..{max(values):.1f}]"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="where to put the data")
    add_programs(parser)
    parser.add_argument("--runs", type=int, default=3, help="runs of each contender (%(default)s)")
    parser.add_argument("--rows", type=int, default=500_000, help="rows in each of the four tables (%(default)s)")
    parser.set_defaults(tables=len(TABLES), nodes=3, memory=1024, cores=0, cgroup=None, set=[])
    options = parser.parse_args()
    if min(options.runs, options.rows) < 1:
        parser.error("--runs and --rows must be at least 1")
    check_programs(parser, options, ["mysql", "sysbench"])
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    results: dict[str, dict[str, list[tuple[float, float]]]] = {}
    with contextlib.closing(clusters_in_turn(options)) as clusters:
        for run, name, cluster in clusters:
            cluster.sql("SET GLOBAL tidb_ddl_enable_fast_reorg = ON; SET GLOBAL tidb_enable_dist_task = ON")
            for title, step in steps(cluster, options).items():
                seconds, cpu = measure(cluster, step)
                results.setdefault(title, {}).setdefault(name, []).append((seconds, cpu))
                print(f"run {run}, {name}, {title}: {seconds:.1f} s, {cpu:.1f} s of CPU time", file=sys.stderr, flush=True)
                time.sleep(PAUSE_SECONDS)
    head("step", "contender", "seconds [min..max]", "stores' CPU seconds [min..max]")
    for title, by_contender in results.items():
        for name, runs in by_contender.items():
            row(title, name, *map(spread, zip(*runs, strict=True)))


if __name__ == "__main__":
    main()
