"""A wide-area network on one machine, for the scenario `three-continents`.

    wan.py proxy DIR PLACE:FRONT:BACK…   forwards each port FRONT to the node that listens on BACK
    wan.py time METHOD URL COUNT         prints the median and the 99th percentile of COUNT requests

DIR/PLACE.pid names the node of each place. While DIR/PLACE.cut exists, nothing gets in or out.
"""

import asyncio
import http.client
import os
import sys
import time
import urllib.parse

ONE_WAY_SECONDS = {("eu", "us"): 0.040, ("asia", "eu"): 0.075, ("asia", "us"): 0.060}


def place_of_caller(folder, places, port):
    """Finds the node that owns the local end of a connection."""
    with open("/proc/net/tcp", encoding="ascii") as table:
        sockets = {f"socket:[{row[9]}]" for row in map(str.split, table) if row[1].endswith(f":{port:04X}")}
    for place in places:
        try:
            with open(f"{folder}/{place}.pid", encoding="ascii") as file:
                files = list(os.scandir(f"/proc/{file.read().strip()}/fd"))
        except OSError:
            continue
        for entry in files:
            try:
                if os.readlink(entry.path) in sockets:
                    return place
            except OSError:
                pass
    return None


async def carry(reader, writer, delay, is_cut):
    """Copies bytes in order, each `delay` after it arrived. A cut holds them back, as TCP would."""
    queue = asyncio.Queue()

    async def receive():
        try:
            while chunk := await reader.read(1 << 16):
                queue.put_nowait((time.monotonic() + delay, chunk))
        except OSError:
            pass
        queue.put_nowait((time.monotonic() + delay, b""))

    receiving = asyncio.create_task(receive())
    while True:
        due, chunk = await queue.get()
        await asyncio.sleep(due - time.monotonic())
        while is_cut():
            await asyncio.sleep(0.05)
        if not chunk or writer.is_closing():
            break
        writer.write(chunk)
    receiving.cancel()
    writer.close()


async def proxy(folder, *routes):
    routes = [route.split(":") for route in routes]
    places = [place for place, _, _ in routes]

    async def connect(place, back, reader, writer):
        caller = place_of_caller(folder, places, writer.get_extra_info("peername")[1]) or place
        delay = ONE_WAY_SECONDS.get(tuple(sorted((place, caller))), 0)
        try:
            back_reader, back_writer = await asyncio.open_connection("127.0.0.1", back)
        except OSError:
            return writer.close()

        def is_cut():
            return place != caller and any(os.path.exists(f"{folder}/{end}.cut") for end in (place, caller))

        await asyncio.gather(carry(reader, back_writer, delay, is_cut), carry(back_reader, writer, delay, is_cut))

    for place, front, back in routes:
        await asyncio.start_server(lambda r, w, p=place, b=back: connect(p, b, r, w), "127.0.0.1", front)
    await asyncio.Event().wait()


def measure(method, url, count):
    url = urllib.parse.urlsplit(url)
    connection, took = http.client.HTTPConnection(url.netloc, timeout=15), []
    for _ in range(int(count)):
        began = time.monotonic()
        connection.request(method, f"{url.path}?{url.query}", "value" if method == "PUT" else None)
        reply = connection.getresponse()
        body = reply.read()
        if reply.status >= 300:
            sys.exit(f"{method} {url.geturl()}: {reply.status} {body[:500]!r}")
        took.append((time.monotonic() - began) * 1000)
    took.sort()
    print(f'{{"median": {took[len(took) // 2]:.1f}, "p99": {took[len(took) * 99 // 100]:.1f}}}')


if __name__ == "__main__":
    if sys.argv[1] == "proxy":
        asyncio.run(proxy(*sys.argv[2:]))
    else:
        measure(*sys.argv[2:])
