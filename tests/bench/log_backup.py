#!/usr/bin/env python3
"""Runs BR's log backup under TPC-C: measures its cost, and checks a restore to a chosen second.

`cost` alternates between runs with and without a log backup, and compares the nodes' CPU time per new order.
`restore` kills nodes, moves and splits Regions, builds an index and imports a table during the load. It then
restores a second in the midst of that into a new cluster, and compares all tables.
"""
import argparse
import contextlib
import itertools
import json
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from changes import head, row
from clusters import (
    HOST,
    Cluster,
    get_json,
    output_of,
    program,
    start_tidb,
    start_troupe,
)
from sql import Driver, Meter

PARTS = ["cost", "restore"]
IMPORTED_ROWS = 20_000


def say(text: str) -> None:
    print(f"{time.strftime('%T')} {text}", file=sys.stderr, flush=True)


class Site:
    """Three nodes and a TiDB. The nodes of all sites share `folder` for backups."""

    def __init__(self, cluster: Cluster, options: argparse.Namespace, folder: Path) -> None:
        self.cluster, self.options, self.folder = cluster, options, folder
        self.settings = [f"jobs.directory={folder}", *options.set]
        self.pd_port = start_troupe(cluster, options.troupe, options, self.settings)
        start_tidb(cluster, options.tidb, self.pd_port)
        cluster.sql("SET GLOBAL tidb_ddl_enable_fast_reorg = ON; SET GLOBAL tidb_enable_dist_task = ON; DROP DATABASE sbtest")
        self.driver = Driver(cluster, options)

    def nodes(self) -> list[str]:
        return [it for it in self.cluster.processes if it.startswith("store-")]

    def command_of(self, node: str) -> list[str]:
        command = self.cluster.processes[node].args
        assert isinstance(command, list)
        return command

    def http_port(self, node: str = "store-1") -> int:
        command = self.command_of(node)
        return int(command[command.index("--http") + 1].rpartition(":")[2])

    def url(self, name: str) -> str:
        return f"local://{self.folder / name}"

    def br(self, *arguments: str) -> str:
        return output_of(self.options.br, *arguments, f"--pd={HOST}:{self.pd_port}", f"--log-file={self.cluster.folder}/br.log")

    def checkpoint(self) -> float:
        """Returns the log's checkpoint in Unix seconds."""
        text = self.br("log", "status", "--json")
        tasks, _ = json.JSONDecoder().raw_decode(text[text.index("[{") :])
        return (int(tasks[0]["checkpoint"]) >> 18) / 1000

    def wait_for_log(self, moment: float) -> None:
        def is_logged() -> bool:
            time.sleep(5)
            return self.checkpoint() > moment

        self.cluster.wait_until("the log's checkpoint has advanced", is_logged)

    def start_log(self, name: str) -> None:
        self.br("log", "start", "--task-name=pitr", f"--storage={self.url(name)}")
        self.wait_for_log(self.checkpoint())

    def join_node(self) -> None:
        name, http, grpc = f"store-{len(self.nodes()) + 1}", self.cluster.port(), self.cluster.port()
        flags = [f"--data={name}", "--http", f"{HOST}:{http}", f"--grpc={HOST}:{grpc}", f"--join={HOST}:{self.http_port()}"]
        self.cluster.start(name, self.options.troupe, "start", *flags, *(it for it in self.command_of("store-1") if it.startswith("--set")))
        self.cluster.wait_until("the new node is ready", lambda: get_json(http, "/readyz"))

    def crash(self, node: str) -> None:
        self.cluster.processes[node].kill()
        self.cluster.processes[node].wait()
        time.sleep(self.options.downtime)
        self.cluster.start(node, *self.command_of(node))
        self.cluster.wait_until(f"{node} is back", lambda: get_json(self.http_port(node), "/readyz"))

    def move_a_region(self) -> int:
        """Moves a replica of one of TPC-C's busy Regions to the Store that has none. Returns 1 if that worked."""
        table = random.choice(["stock", "order_line", "orders", "customer"])
        region = random.choice(self.cluster.sql(f"SHOW TABLE tpcc.{table} REGIONS").splitlines()).split()[0]
        stores = {it["id"] for it in get_json(self.http_port(), "/v1/stores")["items"]}
        regions = get_json(self.http_port(), "/v1/regions?limit=1000")["items"]
        for found in (it for it in regions if str(it["id"]) == region and it.get("leader")):
            for target in stores - {it["store"] for it in found["peers"]}:
                command = [self.options.troupe, f"--url=http://{HOST}:{self.http_port()}", "ctl", "region", "move-peer", region]
                command += [f"--from={found['leader']['store']}", f"--to={target}", "--wait=1m"]
                # The Region may be moving or splitting already.
                return int(subprocess.run(command, capture_output=True, check=False).returncode == 0)
        return 0

    def digests(self, setting: str = "") -> dict[str, str]:
        """Returns each table's definition, size and checksum. `ADMIN CHECKSUM` would depend on the table's id."""
        found = {}
        for table in self.cluster.sql(f"{setting} SHOW TABLES IN tpcc").split():
            columns = (it.split()[0] for it in self.cluster.sql(f"{setting} SHOW COLUMNS FROM tpcc.{table}").splitlines())
            indexes = f"SELECT GROUP_CONCAT(key_name, column_name ORDER BY key_name, seq_in_index) FROM information_schema.tidb_indexes WHERE table_name = '{table}'"
            digest = f"SELECT COUNT(*), SUM(CRC32(CONCAT_WS('|', {', '.join(f'QUOTE({it})' for it in columns)}))) FROM tpcc.{table}"
            found[table] = " ".join(self.cluster.sql(f"{setting} {digest}; {indexes}").split())
        return found


def cost(site: Site) -> None:
    options, cluster = site.options, site.cluster
    results: dict[bool, list[tuple[float, float]]] = {False: [], True: []}
    site.driver.run("tpcc", options.warm_up)
    # The order alternates, so that the growth of the tables favours neither.
    for run, is_logged in enumerate(itertools.islice(itertools.cycle([False, True, True, False]), 2 * options.runs)):
        if is_logged:
            site.start_log(f"cost-{run}")
        meters = [Meter(cluster.processes[it]) for it in site.nodes()]
        orders = site.driver.run("tpcc", options.seconds)
        results[is_logged].append((orders / options.seconds, sum(it.cpu() for it in meters) / orders * 1000))
        say(f"{'with' if is_logged else 'without'} a log backup: {orders:.0f} new orders, {results[is_logged][-1][1]:.1f} ms each")
        if is_logged:
            say(f"the checkpoint is {time.time() - site.checkpoint():.0f} s old")
            site.br("log", "stop", "--task-name=pitr")
    head("log backup", "new orders/s", "nodes' CPU ms each [min..max]")
    for is_logged, runs in results.items():
        rates, times = zip(*runs, strict=True)
        row("on" if is_logged else "off", f"{statistics.median(rates):.1f}", f"{statistics.median(times):.1f} [{min(times):.1f}..{max(times):.1f}]")
    off, on = (statistics.median(cpu for _, cpu in results[it]) for it in (False, True))
    print(f"\nThe log backup changes the nodes' CPU time by {on / off - 1:+.1%}.", flush=True)


def disturb(site: Site) -> int:
    """Returns the second to restore."""
    cluster, rows = site.cluster, site.folder / "rows.csv"
    rows.write_text("".join(f"{it},{f'row {it} ' * (it % 60)}\n" for it in range(IMPORTED_ROWS)))
    # TiDB refuses to import during a log backup, because TiKV would leave the rows out.
    changes = [
        "SPLIT TABLE tpcc.stock BETWEEN (1, 1) AND (1, 100000) REGIONS 4; CREATE INDEX by_carrier ON tpcc.orders (o_carrier_id)",
        f"CREATE TABLE tpcc.imported (id INT PRIMARY KEY, body TEXT); IMPORT INTO tpcc.imported FROM '{rows}' WITH disable_precheck",
        "CREATE TABLE tpcc.emptied LIKE tpcc.district; INSERT INTO tpcc.emptied SELECT * FROM tpcc.district; TRUNCATE tpcc.emptied",
        "SPLIT TABLE tpcc.order_line BY (1, 3, 0, 0), (1, 6, 0, 0); UPDATE tpcc.imported SET body = REPEAT('x', 300) WHERE id % 7 = 0",
    ]
    moves = 0
    # One of the nodes writes the log, and one leads PD.
    for node, change in zip(site.nodes(), changes, strict=True):
        cluster.sql(change)
        moves += site.move_a_region() + site.move_a_region()
        say(f"{moves} replicas have moved; killing {node}")
        site.crash(node)
    if moves == 0:
        raise SystemExit("no Region has moved")
    time.sleep(5)
    moment = int(time.time())
    time.sleep(2)
    cluster.sql("DROP TABLE tpcc.imported")
    return moment


def log_under_faults(site: Site) -> tuple[int, dict[str, str]]:
    """Returns a second that the log covers, and the tables at that time."""
    site.join_node()
    site.cluster.sql("SET GLOBAL tidb_gc_life_time = '1h'")
    site.start_log("log")
    site.br("backup", "full", f"--storage={site.url('full')}")
    server = [f"--host={HOST}", f"--port={site.cluster.sql_port}", "--db=tpcc", f"--warehouses={site.options.warehouses}"]
    site.cluster.start("load", site.options.go_tpc, "tpcc", "run", "--ignore-error", f"--threads={site.options.threads}", *server)
    moment = disturb(site)
    site.wait_for_log(moment + 5)
    site.cluster.processes.pop("load").kill()
    site.br("log", "stop", "--task-name=pitr")
    with ThreadPoolExecutor() as pool:
        then, now = pool.map(site.digests, [f"SET tidb_snapshot = '{moment * 1000 << 18}';", ""])
    if then["orders"] == now["orders"]:
        raise SystemExit("the load had ended before the chosen second")
    return moment, then


def restore(site: Site, moment: int, expected: dict[str, str]) -> None:
    second, began = time.strftime("%F %T+0000", time.gmtime(moment)), time.monotonic()
    summary = site.br("restore", "point", f"--storage={site.url('log')}", f"--full-backup-storage={site.url('full')}", f"--restored-ts={second}")
    say(f"restored {second} in {time.monotonic() - began:.0f} s: {summary.splitlines()[-1]}")
    actual = site.digests()
    if actual != expected:
        raise SystemExit(f"the tables differ:\n{expected}\n{actual}")
    site.cluster.sql("".join(f"ADMIN CHECK TABLE tpcc.{it};" for it in actual))
    site.driver.go_tpc("tpcc", "check")
    print(f"\nAll {len(actual)} tables are as they were at {second}, and pass `tpcc check` and `ADMIN CHECK TABLE`.")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="where to put the data")
    parser.add_argument("--only", choices=PARTS, help="run one part")
    for name in ["troupe", "tidb", "br", "go-tpc"]:
        parser.add_argument(f"--{name}", type=program, required=True, help="the program")
    counts = {
        "runs": (3, "measurements with a log backup, and as many without"),
        "seconds": (60, "length of a measurement"),
        "warm-up": (20, "seconds of load before the first"),
        "threads": (4, "clients of TPC-C"),
        "warehouses": (1, "size of TPC-C"),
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
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))).resolve()
        with Cluster(options.dir) as cluster:
            site = Site(cluster, options, folder)
            site.driver.prepare("tpcc")
            if options.only != "restore":
                cost(site)
            if options.only == "cost":
                return
            moment, expected = log_under_faults(site)
        restore(Site(stack.enter_context(Cluster(options.dir)), options, folder), moment, expected)


if __name__ == "__main__":
    main()
