#!/usr/bin/env python3
"""Runs SQL workloads through TiDB on Troupe, an older Troupe and TiKV in turn, and prints Markdown tables.

Each run gets fresh nodes with a replica on each, equal memory, synced writes and automatic splits.
Supply fully optimised binaries. This also needs sysbench and the client of MySQL or MariaDB.

A transaction of TPC-C is a new order, with its share of the other kinds; one of TPC-H is a query.
"""
import argparse
import contextlib
import dataclasses
import http.client
import json
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

from changes import free_port, head, row

HOST = "127.0.0.1"
# Troupe's port for TiDB lies this far above its gRPC port.
TIDB_PORT_OFFSET = 1040
START_SECONDS = 300
SYSBENCH = ["oltp_point_select", "oltp_write_only", "oltp_read_write"]
WORKLOADS = [*SYSBENCH, "tpcc", "tpch"]
QUICK = {"runs": 1, "seconds": 10, "warm_up": 3, "tables": 2, "rows": 10_000, "warehouses": 1}

Process = subprocess.Popen[bytes]


def output_of(*command: object) -> str:
    ended = subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if ended.returncode != 0:
        raise SystemExit(f"{command[0]} failed:\n{ended.stdout[-2000:]}")
    return ended.stdout


def get_json(port: int, path: str) -> Any:
    with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=10)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(f"{path}: {response.status}")
        return json.load(response)


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


class Cluster(contextlib.ExitStack):
    """The processes of one run. Leaving the context kills them and deletes their data."""

    def __init__(self, parent: Path, nodes: int = 3, cgroup: Path | None = None) -> None:
        super().__init__()
        self.nodes, self.cgroup = nodes, cgroup
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir=parent))).resolve()
        self.processes: dict[str, Process] = {}
        self.sql_port = self.port()

    def port(self) -> int:
        return free_port(partner=TIDB_PORT_OFFSET)

    def start(self, name: str, *command: object) -> None:
        # The user's variables must not point a node at real data or another cluster.
        variables = {key: value for key, value in os.environ.items() if not key.startswith("TROUPE_")}
        with open(self.folder / f"{name}.log", "wb") as log:
            process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, cwd=self.folder, env=variables)
        self.processes[name] = process
        self.callback(process.wait)
        self.callback(process.kill)

    def start_store(self, number: int, mib: int, *command: object) -> None:
        """With a cgroup, the kernel holds the process and its page cache to `mib`."""
        if self.cgroup:
            group = Path(tempfile.mkdtemp(dir=self.cgroup))
            self.callback(group.rmdir)
            # Version 2 of cgroups, or version 1.
            limit = group / ("memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes")
            if not limit.exists():
                raise SystemExit(f"{self.cgroup} is not a cgroup whose children have the memory controller")
            limit.write_text(str(mib << 20))
            command = ("sh", "-c", 'echo $$ > "$0" && exec "$@"', group / "cgroup.procs", *command)
        self.start(f"store-{number}", *command)

    def stored_mib(self) -> float:
        """Returns the size of the first node's table and blob files."""
        total = 0
        for file in (self.folder / "store-1").rglob("*"):
            # A compaction may have removed it.
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size if file.suffix in {".sst", ".blob"} else 0
        return total / (1 << 20)

    def log_of(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")[-2000:]

    def check_alive(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise SystemExit(f"{name} has exited:\n{self.log_of(name)}")

    def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            self.check_alive()
            with contextlib.suppress(OSError, http.client.HTTPException):
                if holds():
                    return
            time.sleep(0.5)
        raise SystemExit(f"timed out waiting until {what}:\n{self.log_of(list(self.processes)[-1])}")

    def sql(self, text: str) -> str:
        return output_of("mysql", "--no-defaults", f"-h{HOST}", f"-P{self.sql_port}", "-uroot", "-N", "-e", text)


def start_troupe(cluster: Cluster, binary: str, options: argparse.Namespace, settings: list[str]) -> int:
    """Returns the port that stands for PD."""
    keys = output_of(binary, "sample-config")
    has_tidb_port = "#tikv-listeners =" in keys
    own = ["cluster.tikv-listeners=tidb" if has_tidb_port else "cluster.tikv-api=v1-txn", f"cluster.bootstrap-stores={cluster.nodes}"]
    own += [f"cluster.replicas={cluster.nodes}"]
    # Under a real limit, each system has to divide its memory by itself.
    own += [] if cluster.cgroup else [f"storage.block-cache={cache_mib(options)}MiB"]
    if "#memory =" in keys:
        own += [f"node.memory={options.memory}MiB", f"node.cores={options.cores}"]
    ports = [(cluster.port(), cluster.port()) for _ in range(cluster.nodes)]
    first = ports[0][0]
    for number, (api, grpc) in enumerate(ports, 1):
        flags = ["--data", f"store-{number}", "--http", f"{HOST}:{api}", "--grpc", f"{HOST}:{grpc}"]
        flags += [f"--join={HOST}:{first}"] if number > 1 else []
        cluster.start_store(number, options.memory, binary, "start", *flags, *(f"--set={it}" for it in own + settings))

    def is_replicated() -> bool:
        regions = get_json(first, "/v1/regions")["items"]
        voters = [sum(peer["role"] == "voter" for peer in it["peers"]) for it in regions]
        return all(get_json(api, "/readyz") for api, _ in ports) and min(voters, default=0) >= cluster.nodes

    cluster.wait_until("all Regions have their replicas", is_replicated)
    return ports[0][1] + (TIDB_PORT_OFFSET if has_tidb_port else 0)


def start_tikv(cluster: Cluster, options: argparse.Namespace) -> int:
    """Returns PD's port. TiKV syncs its Raft log by default."""
    port = cluster.port()
    urls = [f"--client-urls=http://{HOST}:{port}", f"--peer-urls=http://{HOST}:{cluster.port()}"]
    (cluster.folder / "pd.toml").write_text(f"[replication]\nmax-replicas = {cluster.nodes}\n[dashboard]\nenable-telemetry = false\n")
    cluster.start("pd", options.pd, "--config=pd.toml", "--name=pd", "--data-dir=pd", *urls)
    cluster.wait_until("PD has a leader", lambda: get_json(port, "/pd/api/v1/leader"))
    config = cluster.folder / "tikv.toml"
    config.write_text(
        options.tikv_config.read_text() if options.tikv_config else
        f'memory-usage-limit = "{options.memory}MiB"\n'
        '[storage]\nreserve-space = "512MiB"\n'
        f'[storage.block-cache]\ncapacity = "{cache_mib(options)}MiB"\n'
        # With its defaults, TiKV refuses to start unless it may open over 100,000 files.
        "[rocksdb]\nmax-open-files = 4096\n[raftdb]\nmax-open-files = 4096\n"
    )
    for number in range(1, cluster.nodes + 1):
        addresses = [f"--addr={HOST}:{cluster.port()}", f"--status-addr={HOST}:{cluster.port()}", f"--pd-endpoints={HOST}:{port}"]
        cluster.start_store(number, options.memory, options.tikv, f"--config={config}", f"--data-dir=store-{number}", *addresses)

    def is_replicated() -> bool:
        regions = get_json(port, "/pd/api/v1/regions")["regions"] or []
        return min((len(it["peers"]) for it in regions), default=0) >= cluster.nodes

    cluster.wait_until("all Regions have their replicas", is_replicated)
    return port


def cache_mib(options: argparse.Namespace) -> int:
    """Returns the size of the block cache, which is the same for all contenders."""
    return int(options.memory * 0.45)


def start_tidb(cluster: Cluster, binary: str, pd_port: int) -> None:
    status = cluster.port()
    addresses = ["--host", HOST, "-P", cluster.sql_port, "--status-host", HOST, "--status", status]
    files = ["--temp-dir", cluster.folder / "tidb", "--socket", "tidb.sock", "--log-slow-query", "tidb-slow.log"]
    cluster.start("tidb", binary, "--store", "tikv", "--path", f"{HOST}:{pd_port}", "-L", "warn", *addresses, *files)
    cluster.wait_until("TiDB accepts connections", lambda: get_json(status, "/status") and accepts(cluster.sql_port))
    # Each workload is analysed once. Later analyses would fall into some measurements and not others.
    cluster.sql("SET GLOBAL tidb_enable_auto_analyze = OFF; CREATE DATABASE sbtest")
    # Troupe 0.2.0 cannot ingest files, and TiDB would repeat the build of an index for ever.
    cluster.sql("SET GLOBAL tidb_enable_dist_task = OFF; SET GLOBAL tidb_ddl_enable_fast_reorg = OFF")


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


def program(name: str) -> str:
    found = shutil.which(name) or shutil.which(f"./{name}")
    if not found:
        raise argparse.ArgumentTypeError(f"cannot find the program {name}")
    return os.path.abspath(found)


def add_programs(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--tidb", type=program, required=True, help="tidb-server")
    parser.add_argument("--troupe", type=program, help="the build to measure")
    parser.add_argument("--old", type=program, help="an older Troupe")
    parser.add_argument("--tikv", type=program, help="tikv-server; needs --pd")
    parser.add_argument("--tikv-config", type=Path, help="a file that replaces TiKV's settings")
    parser.add_argument("--pd", type=program, help="pd-server")


def check_programs(parser: argparse.ArgumentParser, options: argparse.Namespace, tools: list[str]) -> None:
    if bool(options.tikv) != bool(options.pd):
        parser.error("--tikv and --pd need each other")
    if not (options.troupe or options.old or options.tikv):
        parser.error("name a contender with --troupe, --old or --tikv")
    for tool in tools:
        if not shutil.which(tool):
            parser.error(f"cannot find the program {tool}")


def clusters_in_turn(options: argparse.Namespace) -> Generator[tuple[int, str, Cluster]]:
    """Yields a fresh cluster with its TiDB for each run of each contender."""
    contenders: dict[str, Callable[[Cluster], int]] = {}
    if options.troupe:
        contenders["Troupe"] = lambda cluster: start_troupe(cluster, options.troupe, options, options.set)
    if options.old:
        contenders["older Troupe"] = lambda cluster: start_troupe(cluster, options.old, options, [])
    if options.tikv:
        contenders["TiKV and PD"] = lambda cluster: start_tikv(cluster, options)
    options.dir.mkdir(parents=True, exist_ok=True)
    for run in range(options.runs):
        # The order alternates, so that drift in the machine's speed favours nobody.
        for name in reversed(contenders) if run % 2 else contenders:
            with Cluster(options.dir, options.nodes, options.cgroup) as cluster:
                start_tidb(cluster, options.tidb, contenders[name](cluster))
                yield run + 1, name, cluster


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
