"""Writers for scenarios that kill nodes. Each write is recorded once the cluster acknowledges it.

    load.py write DIR URL…    writes until DIR/stop exists, one line per write in DIR/acknowledged
    load.py verify DIR URL    reads back every write that was acknowledged or has an unknown outcome

DIR/latencies gets the milliseconds of each acknowledged write. LOAD_PREFIX starts every key, and
LOAD_PAUSE is the seconds between two writes of a writer.
"""

import base64
import http.client
import json
import os
import sys
import threading
import time
import urllib.parse

WRITERS = 8
BATCH = 500
PREFIX = os.environ.get("LOAD_PREFIX", "")
PAUSE = float(os.environ.get("LOAD_PAUSE", "0"))


class Node:
    """A connection that reconnects after an error."""

    def __init__(self, url):
        self.address = urllib.parse.urlsplit(url)
        self.connection = None

    def send(self, method, path, body, headers=None):
        if self.connection is None:
            host, port = self.address.hostname, self.address.port
            self.connection = http.client.HTTPConnection(host, port, timeout=15)
        try:
            self.connection.request(method, path, body, headers or {})
            reply = self.connection.getresponse()
            return reply.status, reply.read()
        except (OSError, http.client.HTTPException):
            self.connection = None
            raise


def key_of(writer, number):
    """Returns a key whose first character depends on the writer, to spread keys across Regions."""
    return f"{PREFIX}{chr(0x30 + writer * 8)}/load/{writer}/{number:08}"


class Journal:
    """Records the outcome of each write in a file before the next write starts."""

    def __init__(self, folder):
        self.lock = threading.Lock()
        self.acknowledged = open(os.path.join(folder, "acknowledged"), "w", encoding="utf-8")
        self.unknown = open(os.path.join(folder, "unknown"), "w", encoding="utf-8")
        self.latencies = open(os.path.join(folder, "latencies"), "w", encoding="utf-8", buffering=1)

    def note_latency(self, seconds):
        with self.lock:
            self.latencies.write(f"{seconds * 1000:.1f}\n")

    def note(self, file, key, value):
        with self.lock:
            file.write(f"{time.monotonic():.3f} {key} {value}\n")
            file.flush()


def write(folder, *urls):
    """Starts the writers and waits for them."""
    journal, stop = Journal(folder), os.path.join(folder, "stop")
    failures = []
    threads = [
        threading.Thread(target=writer, args=(number, urls, journal, stop, failures), daemon=True)
        for number in range(WRITERS)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        sys.exit("\n".join(failures))


def writer(writer_number, urls, journal, stop, failures):
    nodes = [Node(url) for url in urls]
    at, number = writer_number % len(nodes), 0
    while not os.path.exists(stop):
        key, value = key_of(writer_number, number), f"{writer_number}-{number}-{os.urandom(8).hex()}"
        number += 1
        path = "/v1/raw/keys/" + urllib.parse.quote(key, safe="") + "?timeout=3s"
        time.sleep(PAUSE)
        began = time.monotonic()
        try:
            status, body = nodes[at].send("PUT", path, value)
        except (OSError, http.client.HTTPException):
            journal.note(journal.unknown, key, value)
            at = (at + 1) % len(nodes)
            time.sleep(0.02)
            continue
        if status == 200:
            journal.note_latency(time.monotonic() - began)
            journal.note(journal.acknowledged, key, value)
        elif status >= 500 or status == 429:
            # Ignore the outcome that a 5xx claims: verification accepts applied or not applied.
            journal.note(journal.unknown, key, value)
            at = (at + 1) % len(nodes)
            time.sleep(0.02)
        else:
            failures.append(f"PUT {path}: {status} {body[:500]!r}")
            return


def lines(folder, name):
    with open(os.path.join(folder, name), encoding="utf-8") as file:
        return [line.split()[1:] for line in file if line.endswith("\n")]


def verify(folder, url):
    """Fails if an acknowledged write is missing or a key holds a value that was never written."""
    node, lost, ghosts, landed = Node(url), [], [], 0
    acknowledged, unknown = lines(folder, "acknowledged"), lines(folder, "unknown")
    for key, wrote, found in read(node, acknowledged):
        if found != wrote:
            lost.append(f"{key}: wrote {wrote}, found {found}")
    for key, wrote, found in read(node, unknown):
        landed += found == wrote
        if found not in (None, wrote):
            ghosts.append(f"{key}: wrote {wrote}, found {found}")
    if lost or ghosts:
        sys.exit("\n".join([f"{len(lost)} lost, {len(ghosts)} wrong:"] + (lost + ghosts)[:20]))
    print(f"  all {len(acknowledged)} acknowledged writes are present")
    print(f"  {landed} of {len(unknown)} writes with an unknown outcome took effect")


def read(node, writes):
    for at in range(0, len(writes), BATCH):
        part = writes[at : at + BATCH]
        body = json.dumps({"keys": [key for key, _ in part]})
        headers = {"Content-Type": "application/json"}
        status, reply = node.send("POST", "/v1/raw/get?enc=b64", body, headers)
        if status != 200:
            sys.exit(f"cannot read back: {status} {reply[:500]!r}")
        for (key, wrote), item in zip(part, json.loads(reply)["items"]):
            found = item.get("value")
            yield key, wrote, base64.b64decode(found["b64"]).decode() if found else None


if __name__ == "__main__":
    {"write": write, "verify": verify}[sys.argv[1]](*sys.argv[2:])
