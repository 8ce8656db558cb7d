"""A webhook that refuses large bodies: small_webhook.py PORT FOLDER.

It reads its limit from FOLDER/limit, and appends each body to the file in FOLDER that the path names.
The path /rude refuses by hanging up. The path /v1/feeds/apply forwards to the URL in FOLDER/standby.
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

FOLDER = Path(sys.argv[2])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if len(body) > int((FOLDER / "limit").read_text()):
            if self.path != "/rude":
                self.reply(413, b"")
        elif self.path == "/v1/feeds/apply":
            url = (FOLDER / "standby").read_text() + self.path
            request = Request(url, body, {"Content-Type": "application/octet-stream"})
            with build_opener(ProxyHandler({})).open(request) as response:
                self.reply(200, response.read())
        else:
            with (FOLDER / Path(self.path).name).open("ab") as received:
                received.write(body)
            self.reply(200, b"")

    def reply(self, status: int, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
