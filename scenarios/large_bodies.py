"""Sends JSON that is small as text but large once decoded, and watches the node's memory.

    large_bodies.py URL PID
"""

import http.client
import json
import re
import sys
import urllib.parse

BODY_BYTES = 4 << 20
# Decoding such a body without a limit takes 100 to 500 MiB.
MAX_GROWTH_BYTES = 16 * BODY_BYTES


def repeated(opening, item, closing):
    return opening + ",".join([item] * (BODY_BYTES // (len(item) + 1))) + closing


NESTED = '{"":' * 50 + "0" + "}" * 50
SHAPES = {
    "numbers": repeated("[", "0", "]"),
    "nested arrays": repeated("[", "[" * 50 + "]" * 50, "]"),
    "nested objects": repeated("{", f'"":{NESTED}', "}"),
    "nested objects in an array": repeated("[", NESTED, "]"),
}


def send(url, method, path, body=None):
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=60)
    try:
        connection.request(method, path, body, {"Content-Type": "application/json"})
        return connection.getresponse().read()
    except ConnectionError:
        return None  # Some paths refuse a large body without reading it.
    finally:
        connection.close()


def fields(document):
    """Yields the method, path and name of each top-level field of a JSON body."""
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            if "$ref" in schema:
                schema = document["components"]["schemas"][schema["$ref"].split("/")[-1]]
            for name in schema.get("properties", {}):
                yield method.upper(), re.sub(r"\{.*?\}", "1", path), name


def peak_bytes(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        return int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) << 10


def main(url, pid):
    found = list(fields(json.loads(send(url, "GET", "/openapi.json"))))
    assert len(found) > 100, f"found only {len(found)} fields"
    for method, path, name in found:
        for shape, value in SHAPES.items():
            before = peak_bytes(pid)
            send(url, method, path, f'{{"{name}":{value}}}')
            growth = peak_bytes(pid) - before
            if growth > MAX_GROWTH_BYTES:
                sys.exit(f"{method} {path} took {growth >> 20} MiB more with {shape} in `{name}`")
    print(f"  sent {len(SHAPES)} shapes in each of {len(found)} fields; the node's peak was {peak_bytes(pid) >> 20} MiB")


main(*sys.argv[1:])
