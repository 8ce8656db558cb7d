"""The good client and the attackers of the floods and modules scenarios. TOKENS holds their users' tokens.

    floods.py read URL SECONDS           reads a key, and prints the 99th percentile in milliseconds
    floods.py attack NAME URL NODE_PORT  attacks until the file `stop` exists

Each attack comes from a loopback address of its own. The file `NAME.resisted` appears once the node
has pushed back against it.
"""

import collections
import contextlib
import functools
import http.client
import os
import socket
import ssl
import sys
import threading
import time

TLS = ssl.create_default_context(cafile=os.path.join(os.environ["TROUPE_CERTS"], "ca.crt"))
GOOD, GREEDY, UPLOADER = ({"Authorization": "Bearer " + token} for token in os.environ["TOKENS"].split())
seen = collections.Counter()


def connect(url, source):
    return http.client.HTTPSConnection(url.removeprefix("https://"), context=TLS, timeout=10, source_address=(source, 0))


def ask(connection, *request):
    connection.request(*request)
    reply = connection.getresponse()
    reply.read()
    return reply.status


def read(url, seconds):
    """Reconnects now and then, because an attack must not keep new connections out either."""
    times, end = [], time.monotonic() + float(seconds)
    while time.monotonic() < end:
        connection = connect(url, "127.0.0.1")
        connection.connect()
        for _ in range(100):
            began = time.monotonic()
            status = ask(connection, "GET", "/v1/raw/keys/hello", None, GOOD)
            times.append(time.monotonic() - began)
            if status != 200:
                sys.exit(f"the good client got status {status}")
            time.sleep(0.002)
        connection.close()
    print(f"{sorted(times)[int(len(times) * 0.99)] * 1000:.2f}")


def requests(url, _):
    connection = connect(url, "127.0.0.2")
    while True:
        yield ask(connection, "GET", "/v1/raw/keys/hello", None, GREEDY)


def guesses(url, _):
    connection = connect(url, "127.0.0.3")
    while True:
        yield ask(connection, "GET", "/v1/cluster", None, {"Authorization": "Bearer troupe_guess"})


@functools.cache
def client_hello():
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        TLS.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


def handshakes(address):
    """Makes the node sign something, at no cost to the attacker."""
    host, port = address.removeprefix("https://").split(":")
    with socket.create_connection((host, int(port)), 10, ("127.0.0.4", 0)) as connection:
        connection.sendall(client_hello())
        if not connection.recv(1):
            raise ConnectionResetError
        yield "answered"


def slow(url, _):
    connection = connect(url, "127.0.0.5")
    connection.send(b"GET /livez HTTP/1.1\r\n")
    while True:
        time.sleep(0.5)
        connection.send(b"a: b\r\n")
        yield "waiting"


def huge(url, _):
    yield ask(connect(url, "127.0.0.6"), "PUT", "/v1/raw/keys/huge", bytes(64 << 20), GREEDY)


def endless(url, _):
    connection = connect(url, "127.0.0.7")
    line = b'{"key":"endless","value":"%s"}\n' % (b"x" * 60_000)
    connection.request("POST", "/v1/raw/import", None, {**UPLOADER, "Content-Length": 1 << 60})
    while True:
        began = time.monotonic()
        connection.send(line)
        yield "paused" if time.monotonic() - began > 0.2 else "sent"


def modules(url):
    connection = connect(url, "127.0.0.8")
    while True:
        for function in ("trap", "spin", "grow", "flood"):
            yield ask(connection, "POST", "/v1/query", '{"where":"wasm.hostile.%s(key)"}' % function, GREEDY)


# Each attack's threads, and the outcome that shows that the node has pushed back.
ATTACKS = {
    "requests": (requests, 64, 429),
    "guesses": (guesses, 16, 429),
    "handshakes": (lambda url, _: handshakes(url), 4, "closed"),
    "node-handshakes": (lambda _, node_port: handshakes(node_port), 4, "closed"),
    "slow": (slow, 100, "closed"),
    "huge": (huge, 2, "closed"),
    "endless": (endless, 2, "paused"),
    "modules": (modules, 8, 422),
}


def repeat(attempts, *addresses):
    while True:
        try:
            for outcome in attempts(*addresses):
                seen[outcome] += 1
        except (OSError, http.client.HTTPException):
            seen["closed"] += 1
            # A round trip over a network.
            time.sleep(0.002)


def attack(name, *addresses):
    (attempts, threads, sign), began = ATTACKS[name], time.monotonic()
    for _ in range(threads):
        threading.Thread(target=repeat, args=(attempts, *addresses), daemon=True).start()
    while not os.path.exists("stop"):
        time.sleep(0.1)
        if seen[sign]:
            open(f"{name}.resisted", "w", encoding="utf-8").close()
    print(f"  {name}: {dict(seen)}", flush=True)
    allowed = 100 * (time.monotonic() - began + 1) + 1 if name == "requests" else 0
    os._exit(seen[200] > allowed)


if __name__ == "__main__":
    {"read": read, "attack": attack}[sys.argv[1]](*sys.argv[2:])
