"""A real cluster for one test, which the test can break. See docs/using/faults.md."""

import json
import os
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Self

from .client import Client
from .encoding import Data, Json, duration, to_bytes
from .errors import Error, Refused, TimedOut

PATIENCE = 60
"""How long nodes may take to become ready, and a fault to take effect, in seconds."""
POLL = 0.05
_DURATIONS = ("delay", "duration")
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Fault:
    """A fault that has begun. The end of a `with` block undoes it."""

    cluster: Cluster
    id: int

    def undo(self) -> None:
        """Ends the fault, unless it has ended by itself."""
        try:
            self.cluster._send("DELETE", f"/v1/faults/{self.id}")
        except Refused as refusal:
            if refusal.code != "NOT_FOUND":
                raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.undo()


class Cluster:
    """Starts three nodes on free ports, numbered from 1, and waits until they are ready.

    `arguments` go to `troupe demo`, such as `"--nodes=5"`. The program comes from TROUPE_BIN or PATH.
    The nodes and their data go with `close()`, the end of a `with` block, or this process, even if it is killed.
    """

    def __init__(self, *arguments: str) -> None:
        program = os.environ.get("TROUPE_BIN") or "troupe"
        try:
            # In a session of its own, it survives a signal to the test's group, and can delete its data.
            self._demo = subprocess.Popen(
                [program, "demo", "--for-test", *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                start_new_session=True,
                text=True,
            )
        except OSError as error:
            raise Error(f"cannot run {program}: {error.strerror}; install it, or set TROUPE_BIN") from error
        self._clients: list[Client] = []
        try:
            line = self._demo.stdout.readline() if self._demo.stdout else ""
            if not line:
                raise Error("`troupe demo` has not started; it has printed why")
        except BaseException:
            self.close()
            raise
        self.nodes: list[Json] = json.loads(line)["nodes"]
        """Each has its `id`, and its `http` and `grpc` addresses."""
        self.urls: list[str] = [node["http"] for node in self.nodes]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        folder = self.close(keep_logs=error is not None)
        if error:
            error.add_note(f"The cluster's logs and slow traces are in {folder}")

    def close(self, *, keep_logs: bool = False) -> Path | None:
        """Stops the nodes. With `keep_logs`, returns a directory with their logs and slow traces."""
        for client in self._clients:
            client.close()
        if self._demo.returncode is not None:
            return None
        parent = Path(os.environ.get("TROUPE_TEST_LOGS") or tempfile.gettempdir()).absolute()
        folder = parent / f"troupe-test-{self._demo.pid}" if keep_logs else None
        # A line also ends it if a forked process still holds the pipe.
        self._demo.communicate(f"{folder or ''}\n")
        return folder

    def client(self, *, timeout: float = 30, attempt_timeout: float = 10) -> Client:
        """Returns a client for all nodes, which is closed with the cluster."""
        self._clients.append(Client(self.urls, timeout=timeout, attempt_timeout=attempt_timeout))
        return self._clients[-1]

    def inject(self, kind: str, **fields: str | float) -> Fault:
        """Breaks something, and returns once the fault is in effect.

        Only the last node that runs goes down a moment later. The fields are those of `/v1/faults`.
        `delay`, `duration` and `shift` may also be numbers of seconds.
        """
        body = {name: _text(name, value) for name, value in fields.items()}
        return Fault(self, self._send("POST", "/v1/faults", {"kind": kind, **body})["id"])

    def heal(self) -> None:
        """Ends all faults, and waits until every node is ready."""
        self._send("DELETE", "/v1/faults")
        for url in self.urls:
            _until(f"{url}/readyz succeeds", partial(_responds, f"{url}/readyz"))

    def leader_of(self, key: Data) -> int:
        """Returns the number of the node that leads `key`. If that node does not respond, waits for another."""

        def leader() -> int | None:
            try:
                region = self._send("GET", f"/v1/regions?key={to_bytes(key).hex()}&kenc=hex")["items"][0]
            except Refused as refusal:
                if refusal.problem["retryable"]:
                    return None
                raise
            # Each node has one Store, and they get their ids in the same order.
            store = int(region["leader"]["store"]) if region.get("leader") else None
            return store if store and _responds(f"{self.urls[store - 1]}/livez") else None

        return _until("the key has a leader", leader)

    def _send(self, method: str, path: str, body: Json | None = None) -> Json:
        # The fault's own node comes last, because it would respond before the fault is in effect.
        nodes = sorted(self.nodes, key=lambda node: node["id"] == (body or {}).get("node"))
        urls = [node["http"] for node in nodes]
        # A node that has been started by hand offers no faults.
        url = _until("a node responds", lambda: next((it for it in urls if _responds(f"{it}/v1/faults")), None))
        request = urllib.request.Request(url + path, json.dumps(body).encode() if body else None, method=method)
        try:
            with _opener.open(request, timeout=PATIENCE) as response:
                reply: Json = json.load(response)
                return reply
        except urllib.error.HTTPError as response:
            with response:
                raise Refused(json.load(response)) from None


def _text(name: str, value: str | float) -> Any:
    if isinstance(value, str):
        return value
    if name == "shift":
        return f"{'-' if value < 0 else ''}{duration(abs(value))}"
    return duration(value) if name in _DURATIONS else str(value) if name == "rate" else value


def _responds(url: str) -> bool:
    try:
        _opener.open(url, timeout=0.5).close()
    except urllib.error.HTTPError as response:
        response.close()
        return False
    except OSError:
        return False
    return True


def _until[T](what: str, find: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + PATIENCE
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimedOut(f"timed out waiting until {what}")
        time.sleep(POLL)
    return found
