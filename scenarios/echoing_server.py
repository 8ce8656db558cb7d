"""Refuses every request that mentions a canary, and quotes it in the reply: echoing_server.py PORT."""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = self.path + self.rfile.read(int(self.headers["Content-Length"])).decode()
        reply = json.dumps({"detail": f"cannot accept {request}"}).encode()
        self.send_response_only(413 if "canary" in request else 200)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
