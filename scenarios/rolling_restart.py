"""Clients that take the next node if one refuses the connection, and fail on any other error.

rolling_restart.py run DIR URL…      writes and reads until DIR/stop exists
rolling_restart.py wake THIRD URL…   writes to every third Region, starting with number THIRD
"""

import http.client
import itertools
import json
import select
import sys
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

PAUSE = 0.03


class Client:
    def __init__(self, urls: list[str], first: int, keeps_alive: bool) -> None:
        hosts = [urllib.parse.urlsplit(url).netloc for url in urls[first:] + urls[:first]]
        self.nodes = [http.client.HTTPConnection(host, timeout=60) for host in hosts]
        self.keeps_alive = keeps_alive

    def connection(self) -> http.client.HTTPConnection:
        for node in self.nodes:
            # Like any pool, this discards an idle connection that the server has closed.
            if node.sock and (not self.keeps_alive or select.select([node.sock], [], [], 0)[0]):
                node.close()
            try:
                if not node.sock:
                    node.connect()
            except ConnectionRefusedError:
                continue
            return node
        raise ConnectionError("all nodes refuse connections")

    def send(self, method: str, path: str, body: str | None = None) -> Any:
        node = self.connection()
        headers = {"Content-Type": "application/json"} if method == "POST" else {}
        what, began = f"{method} {path} at port {node.port}", time.monotonic()
        try:
            node.request(method, f"{path}?timeout=30s", body, headers)
            reply = node.getresponse()
            text = reply.read().decode()
        except OSError as error:
            sys.exit(f"{time.strftime('%T')} {what}, after {time.monotonic() - began:.2f} s: {error}")
        assert reply.status == 200, f"{what}: {reply.status} {text}"
        return json.loads(text)


def count(client: Client, kind: str, name: str, folder: Path) -> None:
    """Counts up in a key, and checks each step. A transaction also counts in a second Region."""
    path = f"/v1/{'raw' if kind == 'raw' else 'kv'}/keys/busy-{name}"
    steps = [{"add": {"key": key, "by": 1}} for key in (f"0-{name}", f"busy-{name}")]
    stop, number = folder / "stop", 0
    try:
        while not stop.exists():
            number += 1
            if kind == "txn":
                client.send("POST", "/v1/txn", json.dumps({"then": steps}))
            else:
                client.send("PUT", path, str(number))
            found = client.send("GET", path)["value"]
            assert found == str(number), f"{path} holds {found} after {number} writes"
            with (folder / "acknowledged").open("a") as file:
                file.write(f"{name}\n")
            time.sleep(PAUSE)
    finally:
        stop.touch()


def run(folder: Path, urls: list[str]) -> None:
    roles = list(itertools.product(["raw", "raw", "kv", "txn"], range(len(urls))))
    with ThreadPoolExecutor(len(roles)) as pool:
        tasks = [
            pool.submit(count, Client(urls, first, number % 2 == 0), kind, str(number), folder)
            for number, (kind, first) in enumerate(roles)
        ]
    for task in tasks:
        task.result()


def wake(third: int, urls: list[str]) -> None:
    client = Client(urls, 0, keeps_alive=True)
    for space, region in itertools.product(["raw", "kv"], range(third, 16, 3)):
        item = {"key": {"hex": f"{region:x}8"}, "value": "awake"}
        client.send("POST", f"/v1/{space}/put", json.dumps({"items": [item]}))


if __name__ == "__main__":
    if sys.argv[1] == "run":
        run(Path(sys.argv[2]), sys.argv[3:])
    else:
        wake(int(sys.argv[2]), sys.argv[3:])
