#!/usr/bin/env python3
"""Copies raw keys to a second cluster with TiKV-CDC, while Regions split and nodes are killed, and compares the two."""
import argparse
import contextlib
import http.client
import itertools
import json
import random
import signal
import sys
import threading
import time
from pathlib import Path
from typing import Any

from clusters import (
    HOST,
    TIDB_PORT_OFFSET,
    Cluster,
    get_json,
    output_of,
    program,
    start_troupe,
)
from log_backup import say

KEYS = 20_000
LOAD_SECONDS = 5


def send(port: int, method: str, path: str, body: Any = None) -> bool:
    """Returns whether the request certainly succeeded."""
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=30)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body))
        return connection.getresponse().status in (200, 201, 202)
    return False


def http_port(cluster: Cluster, node: str) -> int:
    command = cluster.processes[node].args
    assert isinstance(command, list)
    return int(command[command.index("--http") + 1].rpartition(":")[2])


def key_at(number: int) -> str:
    return f"k{number:05}"


def write(ports: list[int], is_over: threading.Event) -> None:
    """Goes on after failures: whether or not such a write took effect, the two clusters must agree."""
    for turn in itertools.takewhile(lambda _: not is_over.wait(0.02), itertools.count()):
        port, first = random.choice(ports), random.randrange(KEYS)
        items = [{"key": key_at(it), "value": f"{turn} " * random.randrange(1, 60)} for it in random.sample(range(KEYS), 20)]
        send(port, "POST", "/v1/raw/put", {"items": items})
        send(port, "PUT", f"/v1/raw/keys/{key_at(random.randrange(KEYS))}?ttl=1h", turn)
        send(port, "DELETE", f"/v1/raw/keys/{key_at(first)}")
        if turn % 20 == 0:
            send(port, "POST", "/v1/raw/delete-range", {"start": key_at(first), "end": key_at(first + 100)})


def rows(port: int) -> dict[str, tuple[str, bool]]:
    """Returns each key's value, and whether it expires."""
    found, cursor = {}, ""
    while True:
        page = get_json(port, f"/v1/raw/scan?limit=1000{cursor}")
        found |= {it["key"]: (it["value"], "ttl_ms" in it) for it in page["items"]}
        if "next_cursor" not in page:
            return found
        cursor = f"&cursor={page['next_cursor']}"


def start_standby(cluster: Cluster, binary: str) -> tuple[int, int]:
    """Returns its ports for HTTP and gRPC."""
    api, grpc = cluster.port(), cluster.port()
    cluster.start("standby", binary, "start", "--data=standby", f"--http={HOST}:{api}", f"--grpc={HOST}:{grpc}", "--set=node.memory=1GiB")
    cluster.wait_until("the standby is ready", lambda: get_json(api, "/readyz"))
    return api, grpc


def start_capture(cluster: Cluster, binary: str, source: int, sink: int) -> None:
    port, pd = cluster.port(), f"--pd=http://{HOST}:{source}"
    cluster.start("tikv-cdc", binary, "server", pd, f"--addr={HOST}:{port}", f"--data-dir={cluster.folder}/tikv-cdc")
    cluster.wait_until("TiKV-CDC has an owner", lambda: get_json(port, "/api/v1/status")["is_owner"])
    output_of(binary, "cli", "changefeed", "create", pd, "--changefeed-id=bench", f"--sink-uri=tikv://{HOST}:{sink}", "--no-confirm")


def split_and_kill(cluster: Cluster, node: str, key: str, downtime: int) -> None:
    port, command = http_port(cluster, node), cluster.processes[node].args
    region = get_json(port, f"/v1/regions?space=raw&key={key}")["items"][0]["id"]
    cluster.wait_until("the Region splits", lambda: send(port, "POST", f"/v1/regions/{region}/split?wait=20s", {"keys": [key]}))
    say(f"Region {region} has split; killing {node}")
    cluster.processes[node].kill()
    cluster.processes[node].wait()
    time.sleep(downtime)
    cluster.start(node, *command)
    cluster.wait_until(f"{node} is back", lambda: get_json(port, "/readyz"))


def check_copy(cluster: Cluster, options: argparse.Namespace) -> None:
    source = start_troupe(cluster, options.troupe, options, ["cluster.raw-history=true"]) - TIDB_PORT_OFFSET
    nodes = list(cluster.processes)
    ports = [http_port(cluster, it) for it in nodes]
    standby, sink = start_standby(cluster, options.troupe)
    start_capture(cluster, options.tikv_cdc, source, sink)

    is_over = threading.Event()
    writer = threading.Thread(target=write, args=(ports, is_over))
    writer.start()
    try:
        for number, node in enumerate(nodes, 1):
            split_and_kill(cluster, node, key_at(number * KEYS // (len(nodes) + 1)), options.downtime)
            time.sleep(LOAD_SECONDS)
    finally:
        is_over.set()
        writer.join()

    def lag() -> float:
        return float(get_json(ports[0], "/v1/jobs/tikv-cdc.bench")["lag_ms"]) / 1000

    ended = time.monotonic()
    cluster.wait_until("the changefeed has caught up", lambda: lag() < time.monotonic() - ended)
    expected, actual = rows(ports[0]), rows(standby)
    if not expected or actual != expected:
        different = sorted({key for key, _ in expected.items() ^ actual.items()})
        raise SystemExit(f"{len(different)} of {len(expected)} keys differ: {different[:10]}")
    expiring = sum(expires for _, expires in actual.values())
    print(f"All {len(actual):,} keys of the copy are equal, and the same {expiring:,} expire. The lag is {lag():.1f} s.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dir", type=Path, help="where to put the data")
    for name in ["troupe", "tikv-cdc"]:
        parser.add_argument(f"--{name}", type=program, required=True, help="the program")
    parser.add_argument("--downtime", type=int, default=10, help="seconds for which a killed node stays down (%(default)s)")
    parser.set_defaults(cores=0, memory=1024)
    options = parser.parse_args()
    if options.downtime < 0:
        parser.error("--downtime must be at least 0")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options.dir.mkdir(parents=True, exist_ok=True)
    with Cluster(options.dir) as cluster:
        check_copy(cluster, options)


if __name__ == "__main__":
    main()
