"""A minimal OpenTelemetry collector. Prints its URL, and appends every export to the given file."""

import http.server
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        is_valid = self.path == "/v1/traces" and self.headers["Content-Type"] == "application/json"
        if is_valid:
            with open(sys.argv[1], "ab") as exports:
                exports.write(body + b"\n")
        self.send_response(200 if is_valid else 400)
        self.end_headers()

    def log_message(self, *_):
        pass


open(sys.argv[1], "wb").close()
server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
