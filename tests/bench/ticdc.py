#!/usr/bin/env python3
"""Runs TiCDC under TPC-C: checks its copy, and measures its lag and its cost.

`copy` replicates into a second TiDB, which uses its embedded store. It kills nodes, moves and splits Regions,
changes the schema and stalls TiCDC during the load, and then compares all tables.
`cost` alternates between runs with and without TiCDC, and compares the nodes' CPU time per new order.
`idle` compares their CPU time without load, with and without TiCDC, when a table has many Regions.

TiCDC must be at least as new as TiDB.
"""
import argparse
import contextlib
import copy
import itertools
import signal
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from changes import head, row
from clusters import HOST, Cluster, accepts, get_json, output_of, program
from log_backup import Site, say
from sql import Meter

CATCH_UP_SECONDS = 1800
STALL_SECONDS = 30
SPLITS_AT_ONCE = 500
CHANGES = [
    "SPLIT TABLE tpcc.stock BETWEEN (1, 1) AND (1, 100000) REGIONS 4; CREATE INDEX by_carrier ON tpcc.orders (o_carrier_id)",
    "CREATE TABLE tpcc.parts (id INT PRIMARY KEY, price INT) PARTITION BY HASH (id) PARTITIONS 8; INSERT INTO tpcc.parts SELECT i_id, i_price FROM tpcc.item LIMIT 20000",
    "CREATE TABLE tpcc.emptied LIKE tpcc.district; INSERT INTO tpcc.emptied SELECT * FROM tpcc.district; TRUNCATE tpcc.emptied",
    "SPLIT TABLE tpcc.order_line BY (1, 3, 0, 0), (1, 6, 0, 0); INSERT INTO tpcc.emptied SELECT * FROM tpcc.district; ALTER TABLE tpcc.emptied MODIFY d_next_o_id VARCHAR(12)",
]


class Capture(contextlib.ExitStack):
    """A TiCDC server with one changefeed. Leaving the context removes both."""

    def __init__(self, site: Site, sink: str) -> None:
        super().__init__()
        self.site, cluster, port = site, site.cluster, site.cluster.port()
        flags = [f"--pd=http://{HOST}:{site.pd_port}", f"--addr={HOST}:{port}", f"--data-dir={cluster.folder}/ticdc-{port}"]
        cluster.start("ticdc", site.options.ticdc, "server", *flags)
        cluster.wait_until("TiCDC has an owner", lambda: get_json(port, "/api/v2/status")["is_owner"])
        self.callback(lambda: cluster.processes.pop("ticdc").wait())
        self.callback(cluster.processes["ticdc"].terminate)
        cli, flags = [site.options.ticdc, "cli", "changefeed"], [f"--server=http://{HOST}:{port}", "--changefeed-id=bench"]
        output_of(*cli, "create", *flags, f"--sink-uri={sink}", "--no-confirm")
        self.callback(output_of, *cli, "remove", *flags)
        self.catch_up()

    def lag(self) -> float:
        """Returns the age of the saved checkpoint, in seconds."""
        self.site.cluster.check_alive()
        job = get_json(self.site.http_port(), "/v1/jobs/ticdc.bench")
        if job["state"] != "running":
            raise SystemExit(f"the changefeed has stopped: {job}")
        return float(job["lag_ms"]) / 1000

    def catch_up(self) -> None:
        began = time.monotonic()
        while self.lag() > (waited := time.monotonic() - began):
            if waited > CATCH_UP_SECONDS:
                raise SystemExit(f"the changefeed does not catch up:\n{self.site.cluster.log_of('ticdc')}")
            time.sleep(1)

    def stall(self) -> None:
        self.site.cluster.processes["ticdc"].send_signal(signal.SIGSTOP)
        time.sleep(STALL_SECONDS)
        self.site.cluster.processes["ticdc"].send_signal(signal.SIGCONT)

    def report_quiet_lag(self) -> None:
        lags = []
        for _ in range(100):
            time.sleep(0.3)
            lags.append(self.lag())
        print(f"Without load, the lag is {statistics.median(lags):.1f} s [{min(lags):.1f}..{max(lags):.1f}].", flush=True)


def start_downstream(cluster: Cluster, binary: str) -> None:
    addresses = ["--host", HOST, "-P", cluster.sql_port, "--report-status=false", "--socket", "tidb.sock"]
    # With a relative path, the data would go to a folder in /tmp, and stay there.
    files = [f"--path={cluster.folder}/data", f"--temp-dir={cluster.folder}/tidb"]
    cluster.start("tidb", binary, "--store=unistore", "-L", "warn", *files, *addresses)
    cluster.wait_until("the downstream accepts connections", lambda: accepts(cluster.sql_port))
    cluster.sql("SET GLOBAL tidb_enable_auto_analyze = OFF; SET GLOBAL tidb_ddl_enable_fast_reorg = OFF")


def disturb(site: Site, capture: Capture) -> None:
    cluster, options, moves = site.cluster, site.options, 0
    server = [f"--host={HOST}", f"--port={cluster.sql_port}", "--db=tpcc", f"--warehouses={options.warehouses}"]
    cluster.start("load", options.go_tpc, "tpcc", "run", "--ignore-error", f"--threads={options.threads}", *server)
    for node, change in zip(site.nodes(), CHANGES, strict=True):
        cluster.sql(change)
        moves += site.move_a_region() + site.move_a_region()
        say(f"{moves} replicas have moved, and the lag is {capture.lag():.1f} s; killing {node}")
        site.crash(node)
    if moves == 0:
        raise SystemExit("no Region has moved")
    capture.stall()
    load = cluster.processes.pop("load")
    load.terminate()
    load.wait()


def check_copy(site: Site) -> None:
    with Cluster(site.options.dir) as cluster:
        start_downstream(cluster, site.options.tidb)
        downstream = copy.copy(site)
        downstream.cluster = cluster
        with Capture(site, f"mysql://root@{HOST}:{cluster.sql_port}/") as capture:
            site.driver.prepare("tpcc")
            say(f"TPC-C is loaded, and the lag is {capture.lag():.1f} s")
            capture.catch_up()
            site.join_node()
            disturb(site, capture)
            capture.catch_up()
            with ThreadPoolExecutor() as pool:
                expected, actual = pool.map(Site.digests, [site, downstream])
            # TiCDC leaves out tables without a primary key.
            del expected["history"]
            actual.pop("history", None)
            if actual != expected:
                raise SystemExit(f"the tables differ:\n{expected}\n{actual}")
            rows = sum(int(it.split()[0]) for it in actual.values())
            print(f"All {len(actual)} tables of the copy are equal, with {rows:,} rows.", flush=True)
            capture.report_quiet_lag()


def cost(site: Site) -> None:
    options, results = site.options, {False: list[tuple[float, float]](), True: []}
    site.driver.prepare("tpcc")
    site.driver.run("tpcc", options.warm_up)
    # The order alternates, so that the growth of the tables favours neither.
    for is_captured in itertools.islice(itertools.cycle([False, True, True, False]), 2 * options.runs):
        # A downstream would take CPU time from the load.
        with Capture(site, "blackhole://") if is_captured else contextlib.nullcontext():
            meters = [Meter(site.cluster.processes[it]) for it in site.nodes()]
            orders = site.driver.run("tpcc", options.seconds)
            results[is_captured].append((orders / options.seconds, sum(it.cpu() for it in meters) / orders * 1000))
        say(f"{'with' if is_captured else 'without'} TiCDC: {orders:.0f} new orders, {results[is_captured][-1][1]:.1f} ms each")
    head("TiCDC", "new orders/s", "nodes' CPU ms each [min..max]")
    for is_captured, runs in results.items():
        rates, times = zip(*runs, strict=True)
        row("on" if is_captured else "off", f"{statistics.median(rates):.1f}", f"{statistics.median(times):.1f} [{min(times):.1f}..{max(times):.1f}]")


def idle(site: Site) -> None:
    def percent_of_core() -> str:
        # New Regions take a while to spread and fall asleep.
        time.sleep(site.options.warm_up)
        meters = [Meter(site.cluster.processes[it]) for it in site.nodes()]
        time.sleep(site.options.seconds)
        return f"{sum(it.cpu() for it in meters) / site.options.seconds:.1%}"

    site.cluster.sql("CREATE DATABASE idle; CREATE TABLE idle.parts (id INT PRIMARY KEY); ALTER TABLE idle.parts ATTRIBUTES 'merge_option=deny'")
    for first in range(0, site.options.regions, SPLITS_AT_ONCE):
        points = (f"({it})" for it in range(first, min(first + SPLITS_AT_ONCE, site.options.regions)))
        site.cluster.sql(f"SET tidb_wait_split_region_finish = OFF; SPLIT TABLE idle.parts BY {', '.join(points)}")
    head("TiCDC", f"nodes' CPU with {len(site.cluster.sql('SHOW TABLE idle.parts REGIONS').splitlines()):,} idle Regions, of one core")
    row("off", percent_of_core())
    with Capture(site, "blackhole://") as capture:
        row("on", percent_of_core())
        capture.report_quiet_lag()


PARTS = {"copy": check_copy, "cost": cost, "idle": idle}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="where to put the data")
    parser.add_argument("--only", choices=PARTS, action="append", help="run this part; may be repeated")
    for name in ["troupe", "tidb", "ticdc", "go-tpc"]:
        parser.add_argument(f"--{name}", type=program, required=True, help="the program")
    counts = {
        "runs": (3, "measurements with TiCDC, and as many without"),
        "seconds": (60, "length of a measurement"),
        "warm-up": (20, "seconds of load before the first"),
        "threads": (4, "clients of TPC-C"),
        "warehouses": (1, "size of TPC-C"),
        "regions": (3000, "number of idle Regions"),
        "downtime": (20, "seconds for which a killed node stays down"),
        "memory": (1024, "MiB for each node"),
    }
    for name, (default, meaning) in counts.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{meaning} (%(default)s)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for the nodes")
    parser.set_defaults(cores=0)
    options = parser.parse_args()
    for name in counts:
        if getattr(options, name.replace("-", "_")) < 1:
            parser.error(f"--{name} must be at least 1")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options.dir.mkdir(parents=True, exist_ok=True)
    with Cluster(options.dir) as cluster:
        site = Site(cluster, options, cluster.folder / "backups")
        for name in options.only or PARTS:
            PARTS[name](site)


if __name__ == "__main__":
    main()
