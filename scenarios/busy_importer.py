"""Stands in for a node that takes one import: busy_importer.py PORT busy|silent.

It reads nothing of the body for 45 seconds. If busy, it reports progress meanwhile, and then finishes.
If silent, it reports progress once, and never again.
"""

import socket
import sys
import time

PROGRESS = b'{"rows":1,"bytes":1,"resume":"abcd"}\n'
END = b'{"done":true,"rows":2,"bytes":2,"checksum":"0","expired":0,"verified":true}\n'

with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as server:
    print("listening", flush=True)
    client = server.accept()[0]
    client.recv(1024)
    client.sendall(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n" + PROGRESS)
    if sys.argv[2] == "silent":
        time.sleep(100)
    else:
        for _ in range(45):
            time.sleep(1)
            client.sendall(PROGRESS)
        client.sendall(END)
        while client.recv(1 << 20):
            pass
