"""Transfers between accounts, with watchers and a webhook that are compared with each key's history.

    watchers.py SCRATCH WATCHERS WEBHOOK_PORT URL...

It runs until SCRATCH/stop exists, and adds a line to SCRATCH/acknowledged for each transfer. In the end it writes
the history to SCRATCH/history, as lines of timestamp, key and value.
"""
import asyncio
import json
import pathlib
import random
import sys
import urllib.parse

ACCOUNTS = [f"acct/{i:02}" for i in range(50)]
SCRATCH = pathlib.Path(sys.argv[1])
NODES = [urllib.parse.urlsplit(url) for url in sys.argv[4:]]
FAILURES = (OSError, asyncio.IncompleteReadError, ValueError)


async def lines(path, body=None, headers=""):
    """Yields the complete lines of a response from a random node."""
    node, text = random.choice(NODES), json.dumps(body) if body else ""
    reader, writer = await asyncio.open_connection(node.hostname, node.port, limit=1 << 24)
    try:
        head = f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
        writer.write(f"{head}{headers}Content-Length: {len(text)}\r\n\r\n{text}".encode())
        head, rest = await reader.readuntil(b"\r\n\r\n"), b""
        if b" 200 " not in head:
            raise ValueError(head)
        if b"chunked" not in head:
            yield await reader.readuntil()
            return
        while size := int(await reader.readuntil(), 16):
            *complete, rest = (rest + (await reader.readexactly(size + 2))[:-2]).split(b"\n")
            for line in complete:
                yield line
    finally:
        writer.close()


async def call(path, body=None):
    while True:
        try:
            return json.loads([line async for line in lines(path, body)][0])
        except FAILURES:
            await asyncio.sleep(0.1)


async def transfer():
    source, target = random.sample(ACCOUNTS, 2)
    steps = [{"add": {"key": source, "by": -1}}, {"add": {"key": target, "by": 1}}]
    await call("/v1/txn", {"then": steps, "commit": random.choice(["auto", "two_phase"])})


async def write():
    with open(SCRATCH / "acknowledged", "a", buffering=1) as acknowledged:
        while not (SCRATCH / "stop").exists():
            await transfer()
            print(file=acknowledged)
            await asyncio.sleep(0.04)


class Watcher:
    def __init__(self, number, start):
        self.prefix = "acct/" if number % 100 == 0 else random.choice(ACCOUNTS)
        self.accept = random.choice(["application/x-ndjson", "text/event-stream"])
        self.last_id, self.resolved, self.seen = start, 0, []

    def note(self, event):
        if "error" in event:
            assert event["error"]["retryable"], event
            return
        self.last_id, ts = event["id"], int(event["ts"])
        if event["type"] == "resolved":
            self.resolved = ts
        else:
            assert ts > self.resolved, f"{event} arrived after the mark {self.resolved}"
            self.seen.append([ts, event["key"], event["value"]])

    async def follow(self, end):
        while True:
            headers = f"Accept: {self.accept}\r\nLast-Event-ID: {self.last_id}\r\n"
            try:
                async for line in lines(f"/v1/watch?prefix={self.prefix}&progress=3s", headers=headers):
                    if line.endswith(b"}"):
                        self.note(json.loads(line.removeprefix(b"data: ")))
                    if end.done() and self.resolved >= end.result():
                        return
            except FAILURES:
                await asyncio.sleep(random.random())


class Webhook(Watcher):
    """Fails every third request after processing it, and drops the repeats."""

    requests = 0

    async def receive(self, reader, writer):
        try:
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            body = await reader.readexactly(int(head.split(b"content-length: ")[1].split()[0]))
        except FAILURES:
            return
        for event in map(json.loads, body.splitlines()):
            if int(event["ts"]) > self.resolved:
                self.note(event)
        self.requests += 1
        writer.write(b"HTTP/1.1 %d -\r\nConnection: close\r\n\r\n" % (204 if self.requests % 3 else 500))
        writer.close()


async def history(start):
    """Returns the changes after `start`, and a timestamp after them. The scan resolves all locks."""
    end, changes = int((await call("/v1/kv/scan?prefix=acct/"))["read_ts"]), []
    for key in ACCOUNTS:
        versions = (await call(f"/v1/kv/history/{urllib.parse.quote(key, safe='')}"))["versions"]
        changes += [[int(it["version"]), key, it["value"]] for it in versions if it["kind"] == "put"]
    return sorted(it for it in changes if it[0] > int(start)), end


async def main():
    start = (await call("/v1/kv/scan?prefix=acct/"))["read_ts"]
    watchers, end = [Watcher(i, start) for i in range(int(sys.argv[2]))], asyncio.Future()
    following = asyncio.gather(*(it.follow(end) for it in watchers))
    webhook = Webhook(0, start)
    server = await asyncio.start_server(webhook.receive, "127.0.0.1", int(sys.argv[3]))
    await asyncio.gather(write(), write())
    changes, ts = await history(start)
    end.set_result(ts)
    await following
    while webhook.resolved < ts:
        await asyncio.sleep(0.1)
    server.close()
    for watcher in [*watchers, webhook]:
        expected = [it for it in changes if it[1].startswith(watcher.prefix)]
        assert watcher.seen == expected, f"{watcher.prefix}: saw {watcher.seen}, expected {expected}"
    (SCRATCH / "history").write_text("".join(f"{ts} {key} {value}\n" for ts, key, value in changes))
    events = sum(len(it.seen) for it in watchers)
    print(f"  {len(watchers)} watchers saw {events} events of {len(changes)} changes")


asyncio.run(main())
