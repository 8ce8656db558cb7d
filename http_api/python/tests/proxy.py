"""A proxy in front of one node, which loses exactly the messages that a test names."""

import re
import socket
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit


def forward(exchange):
    for data in exchange.reply():
        exchange.wfile.write(data)


def lose_request(exchange):
    """The node sees nothing, unless the test calls `Proxy.deliver_late`."""
    exchange.server.withheld.append(exchange)


def lose_reply(exchange):
    list(exchange.reply())


def bad_gateway(exchange):
    lose_reply(exchange)
    exchange.send_error(502)


def spoil(exchange):
    """Makes the node refuse the request for good."""
    exchange.headers["Kv-Consistency"] = "unheard-of"
    forward(exchange)


def stay_silent(exchange):
    lose_reply(exchange)
    exchange.rfile.read()


def cut_after(marker, count=1):
    """Breaks the connection right after `marker` has occurred `count` times in the reply."""

    def cut(exchange):
        seen = b""
        for data in exchange.reply():
            sent, seen = len(seen), seen + data
            ends = [match.end() for match in re.finditer(re.escape(marker), seen)]
            if len(ends) >= count:
                exchange.wfile.write(seen[sent : ends[count - 1]])
                return
            exchange.wfile.write(data)

    return cut


class Exchange(BaseHTTPRequestHandler):
    def relay(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with suppress(ConnectionError):
            self.server.fault_for(f"{self.command} {urlsplit(self.path).path}")(self)

    do_GET = do_POST = do_PUT = do_DELETE = relay

    def reply(self):
        """Sends the request to the node, and yields the bytes of its reply."""
        head = [self.requestline, *(f"{name}: {value}" for name, value in self.headers.items()), "Connection: close"]
        with socket.create_connection(self.server.node) as node:
            node.sendall("\r\n".join([*head, "", ""]).encode() + self.body)
            while data := node.recv(65536):
                yield data

    def log_message(self, *_):
        pass


class Proxy(ThreadingHTTPServer):
    def __init__(self, url):
        super().__init__(("127.0.0.1", 0), Exchange)
        self.node = urlsplit(url).hostname, urlsplit(url).port
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.planned, self.lasting, self.withheld = [], [], []
        self.mutex = threading.Lock()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def once(self, pattern, *faults):
        """Applies one fault to each of the next requests whose `METHOD /path` matches."""
        with self.mutex:
            self.planned += [(pattern, fault) for fault in faults]

    def always(self, pattern, fault):
        self.lasting.append((pattern, fault))

    def heal(self):
        self.lasting = []

    def deliver_late(self):
        """Sends the oldest lost request to the node after all, and returns the reply."""
        return b"".join(self.withheld.pop(0).reply())

    def fault_for(self, request):
        with self.mutex:
            for rule in self.planned:
                if re.search(rule[0], request):
                    self.planned.remove(rule)
                    return rule[1]
        return next((fault for pattern, fault in self.lasting if re.search(pattern, request)), forward)
