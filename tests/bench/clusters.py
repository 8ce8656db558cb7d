"""Starts clusters of Troupe or TiKV under TiDB, for the benchmarks in this folder."""
import argparse
import contextlib
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

from changes import free_port

HOST = "127.0.0.1"
# Troupe's port for TiDB lies this far above its gRPC port.
TIDB_PORT_OFFSET = 1040
START_SECONDS = 300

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
