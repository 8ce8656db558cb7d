"""Imports and drops a range again and again, and kills nodes at a different step each time.

The leader, a follower and all nodes take turns as the victim. With ROTATIONS=0,1,2, each dies at every step.
"""

import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import random
import struct
import subprocess
import time
from typing import NamedTuple

import wire

SCRATCH = pathlib.Path(os.environ["TROUPE_SCRATCH"])
RANDOM = random.Random(1)
# Enough for files instead of an ordinary entry, for a range tombstone, and for a compaction after the drop.
ROWS, VALUE_BYTES = 1100, 400
# Only the entries of an ingestion or a drop hold this, and compression cannot shorten it.
MARK = "~!#$%&()*"
VICTIMS = ["the leader", "a follower", "all nodes"]
# See faulty_disk.c.
TORN, WRITTEN, LINKED, REMOVES = 4, 5, 6, 7
HOLD_AT, HOLD_AFTER, IS_HELD = 48, 52, 56


class Step(NamedTuple):
    title: str
    hold: int = 0
    thread: str = ""
    path: str = ""
    content: str = ""
    skip: int = 0
    is_after_reply: bool = False


BUILDING = Step("a file is being built", TORN, "-build", content=MARK)
HALF_LOGGED = Step("half of the entry is in the log", TORN, "-log", ".raftlog", MARK)
LOGGED = Step("the entry is in the log", WRITTEN, "-log", ".raftlog", MARK)
STAGING = Step("half of a file is staged", TORN, "-bulk", "staged-")
LINKING = Step("a file is linked, but not in the manifest", LINKED, "-bulk", "staged-")
VALUES = Step("the values are ingested", REMOVES, "-bulk", "staged-")
RECORDS = Step("the commit records are ingested", REMOVES, "-bulk", "staged-", skip=1)
REPLIED = Step("the reply has arrived", is_after_reply=True)
FLUSHING = Step("the tombstones are being flushed", TORN, "rocksdb:high", ".sst", is_after_reply=True)
COMPACTING = Step("a compaction is being recorded", TORN, "rocksdb:low", "MANIFEST", is_after_reply=True)
FREEING = Step("the old files are about to be removed", REMOVES, path=".sst", is_after_reply=True)


class Refused(Exception):
    pass


FAILURES = (OSError, http.client.HTTPException, Refused)


def until(what, attempt):
    """Returns the first true result."""
    deadline, last = time.monotonic() + 60, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except FAILURES as error:
            last = error
        time.sleep(0.05)
    raise SystemExit(f"timed out waiting until {what}; last error: {last}")


class Node:
    def __init__(self, description):
        self.id, self.grpc, self.command = description["id"], description["grpc"], description["command"]
        self.http, self.data = description["http"].removeprefix("http://"), pathlib.Path(description["data"])
        self.control = SCRATCH / f"control-{self.id}"

    def start(self):
        self.control.write_bytes(bytes(112))
        library = {"LD_PRELOAD": SCRATCH / "faulty_disk.so", "NEMESIS_CONTROL": self.control, "NEMESIS_DATA": self.data}
        environment = os.environ | {name: str(path) for name, path in library.items()}
        # A periodic flush would pass for the flush of a drop.
        command = [*self.command, "--set=storage.flush-interval=1h"]
        with open(SCRATCH / f"node-{self.id}.log", "ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def hold_at(self, step):
        patterns = (it.encode() for it in (step.thread, step.path, step.content))
        with open(self.control, "r+b") as file:
            os.pwrite(file.fileno(), struct.pack("I8x16s16s16s", step.skip, *patterns), HOLD_AFTER)
            os.pwrite(file.fileno(), struct.pack("I", step.hold), HOLD_AT)

    def is_held(self):
        return struct.unpack_from("I", self.control.read_bytes(), IS_HELD)[0]

    def call(self, method, path, body=None, header=None):
        """Returns the last line of the response, or one of its headers."""
        with contextlib.closing(http.client.HTTPConnection(self.http, timeout=90)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            text = response.read()
        if response.status != 200:
            raise Refused(text)
        return response.headers[header] if header else json.loads(text.splitlines()[-1])


def kill(nodes):
    for node in nodes:
        node.process.kill()
    for node in nodes:
        assert node.process.wait() == -9, f"node {node.id} ended by itself"


def random_value():
    return base64.b64encode(RANDOM.randbytes(VALUE_BYTES * 3 // 4)).decode()


class Space:
    """A key space, and the rows that it must hold."""

    def __init__(self, nodes, name, prefix):
        self.nodes, self.name, self.prefix = nodes, name, prefix
        self.rows: dict[str, str] = {}

    def region(self):
        return self.nodes[0].call("GET", f"/v1/regions?space={self.name}&key=row")["items"][0]

    def leader(self):
        # PD may not have heard of the last election, but only the leader serves a read.
        path = f"/v1/{self.name}/keys/row"
        served_by = until("a read succeeds", lambda: self.nodes[0].call("GET", path, header="Kv-Served-By"))
        store = served_by.split(";")[0].removeprefix("store=")
        owner = until("PD answers", lambda: self.nodes[0].call("GET", f"/v1/stores/{store}"))["node"]
        return next(it for it in self.nodes if it.id == owner)

    def put(self, node, key):
        value = self.rows[key] = random_value()
        until("a put succeeds", lambda: node.call("PUT", f"/v1/{self.name}/keys/{key}", value))

    def ingestion(self):
        """Returns the rows after an import, and a function that returns whether a node acknowledges it."""
        # An import ingests what follows its first megabyte.
        rows = {"row/": "x" * (1 << 20)} | {f"row/{it}": MARK + random_value() for it in range(ROWS)}
        body = "\n".join(json.dumps({"key": key, "value": value}) for key, value in rows.items())
        return self.rows | rows, lambda node: node.call("POST", f"/v1/{self.name}/import", body).get("done")

    def drop(self):
        start = self.prefix + b"row/"
        request = wire.message({1: wire.field(21, 2), 2: start, 3: start + MARK.encode()})
        rows = {key: value for key, value in self.rows.items() if not key.startswith("row/")}
        return rows, lambda node: wire.call(node.grpc, "tikvpb.Tikv/UnsafeDestroyRange", request) == b""

    def complete(self, operation):
        self.rows, send = operation()
        until(f"the {operation.__name__} succeeds", lambda: send(self.nodes[0]))

    def crash(self, operation, step, victim):
        # The range's neighbours must survive, although no flush has made them durable.
        for key in "row", "row0":
            self.put(self.nodes[0], key)
        leader = self.leader()
        follower, gateway = (it for it in self.nodes if it is not leader)
        victims = dict(zip(VICTIMS, [[leader], [follower], self.nodes]))[victim]
        # Only the leader builds files.
        held = self.nodes if step is BUILDING else victims
        for node in held:
            node.hold_at(step)
        after, send = operation()
        reply = concurrent.futures.ThreadPoolExecutor().submit(send, gateway)
        if step.is_after_reply:
            assert reply.result(), "the operation failed on a healthy cluster"
            self.rows = after
            # Neither a replay nor a compaction may undo a later write.
            self.put(gateway, "row/7")
        until(step.title, lambda: not step.hold or any(it.is_held() for it in held))
        kill(victims)
        for node in held:
            node.hold_at(REPLIED)
        for node in victims:
            node.start()
        with contextlib.suppress(*FAILURES):
            if reply.result():
                self.rows = after
        outcome = "acknowledged" if self.rows is after else "not acknowledged"
        print(f"- {self.name} {operation.__name__}: killed {victim} when {step.title}; {outcome}", flush=True)
        self.check(after)

    def are_replicas_equal(self):
        report = self.nodes[0].call("POST", f"/v1/regions/{self.region()['id']}/consistency-check")
        assert report["verdict"] in ("consistent", "incomplete"), report
        return [it["result"] for it in report["replicas"]] == ["agrees"] * 3

    def scan(self):
        """Returns all rows. A page can end before its limit, for instance at a lock after the large row."""
        rows: dict[str, str] = {}
        path = f"/v1/{self.name}/scan?limit={ROWS // 2}"
        page = self.nodes[0].call("GET", path)
        while True:
            rows |= {it["key"]: it["value"] for it in page["items"]}
            if not page.get("next_cursor"):
                return rows
            page = self.nodes[0].call("GET", f"{path}&cursor={page['next_cursor']}")

    def check(self, possible):
        """Checks that all replicas are equal, and that each row is as acknowledged or as in `possible`."""
        until("all nodes are ready", lambda: all(it.call("GET", "/readyz") for it in self.nodes))
        until("all replicas are compared", self.are_replicas_equal)
        found = until("a scan succeeds", lambda: [self.scan()])[0]
        wrong = [key for key in found | self.rows if found.get(key) not in (self.rows.get(key), possible.get(key))]
        assert not wrong, f"{len(wrong)} rows are lost or wrong, such as {wrong[:5]}"
        self.rows = found
        until("no staged file is left", lambda: not any(list(it.data.rglob("staged-*")) for it in self.nodes))


def main():
    nodes = [Node(it) for it in json.loads(pathlib.Path(os.environ["TROUPE_CONTROL"]).read_text())["nodes"]]
    for node in nodes:
        node.start()
    kv, raw = Space(nodes, "kv", b"x\0\0\0"), Space(nodes, "raw", b"r\0\0\0")
    kv.check({})
    # A step of an ingestion, and one of the drop that follows it.
    rounds = [
        (kv, BUILDING, None),
        (kv, HALF_LOGGED, HALF_LOGGED),
        (kv, LOGGED, LOGGED),
        (kv, STAGING, None),
        (kv, LINKING, FLUSHING),
        (kv, VALUES, COMPACTING),
        (kv, RECORDS, FREEING),
        (kv, REPLIED, REPLIED),
        (raw, VALUES, REPLIED),
    ]
    for shift in map(int, os.environ.get("ROTATIONS", "0").split(",")):
        for number, (space, of_ingestion, of_drop) in enumerate(rounds, shift):
            space.crash(space.ingestion, of_ingestion, VICTIMS[number % 3])
            if of_drop:
                if len(space.rows) < ROWS:
                    space.complete(space.ingestion)
                space.crash(space.drop, of_drop, VICTIMS[(number + 1) % 3])
    kv.check(kv.rows)
    kill(nodes)


if __name__ == "__main__":
    main()
