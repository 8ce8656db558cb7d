"""Sends requests that are small but may be costly to decode or refuse, and measures the node.

    costly_requests.py heads|bodies URL PID
    costly_requests.py messages ADDRESS PID
"""

import functools
import http.client
import json
import re
import sys
import time
import urllib.parse

import wire

BODY_BYTES = 4 << 20
# Without their limits, bodies and messages take 85 to 500 MiB.
MAX_GROWTH_MIB = 64
# In CPU time, which a busy machine changes little.
MAX_SECONDS = {"heads": 0.02, "bodies": 0.4, "messages": 0.4}

LONG_TEXT = "a" * 60_000


def repeated(opening, item, closing):
    return opening + ",".join([item] * (BODY_BYTES // (len(item) + 1))) + closing


NESTED = '{"":' * 50 + "0" + "}" * 50
SHAPES = {
    "a long string": json.dumps("a" * BODY_BYTES),
    "numbers": repeated("[", "0", "]"),
    "nested arrays": repeated("[", "[" * 50 + "]" * 50, "]"),
    "nested objects": repeated("{", f'"":{NESTED}', "}"),
    "nested objects in an array": repeated("[", NESTED, "]"),
}


def send(url, method, path, body=None, headers=None):
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=60)
    try:
        connection.request(method, path, body, {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        # A stream may never end.
        return response.read() if response.length else None
    except ConnectionError:
        return None  # Some paths refuse a large body without reading it.
    finally:
        connection.close()


def operations(document):
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield method.upper(), path, operation


def filled(path, text="1"):
    return re.sub(r"\{.*?\}", text, path)


def heads(url):
    """Yields a description and a request for each parameter, and for unknown paths, parameters and headers."""
    document = json.loads(send(url, "GET", "/openapi.json"))
    for start in ["/", "/v1/", "/ui/", "/docs/", "/docs/errors/"]:
        yield f"a long path after {start}", functools.partial(send, url, "GET", start + LONG_TEXT)
    for name in ["Accept", "Authorization", "Content-Type", "Host", "Origin", "traceparent"]:
        yield f"a long {name}", functools.partial(send, url, "GET", "/v1/kv/keys/a", None, {name: LONG_TEXT})
    for method, path, operation in operations(document):
        request = functools.partial(send, url, method)
        yield f"{method} {path} with a long name", functools.partial(request, f"{filled(path)}?{LONG_TEXT}=1")
        for parameter in operation.get("parameters", []):
            if "$ref" in parameter:
                parameter = document["components"]["parameters"][parameter["$ref"].split("/")[-1]]
            arguments = {
                "path": [filled(path, LONG_TEXT)],
                "query": [f"{filled(path)}?{parameter['name']}={LONG_TEXT}"],
                "header": [filled(path), None, {parameter["name"]: LONG_TEXT}],
            }[parameter["in"]]
            yield f"{method} {path} with a long `{parameter['name']}`", functools.partial(request, *arguments)


def bodies(url):
    """Yields a description and a request for each shape in each top-level field of a JSON body."""
    document = json.loads(send(url, "GET", "/openapi.json"))
    for method, path, operation in operations(document):
        schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
        if "$ref" in schema:
            schema = document["components"]["schemas"][schema["$ref"].split("/")[-1]]
        request = functools.partial(send, url, method, filled(path))
        if schema:
            yield f"{method} {path} with a long name", functools.partial(request, f"{{{SHAPES['a long string']}:0}}")
        for name in schema.get("properties", {}):
            for shape, value in SHAPES.items():
                yield f"{method} {path} with {shape} in `{name}`", functools.partial(request, f'{{"{name}":{value}}}')


# The numbers below are those of protobuf's descriptor.proto, and of gRPC's reflection.proto.
STRING, MESSAGE, BYTES, REPEATED = 9, 11, 12, 3


def reflect(address):
    """Returns the methods, each with its request type and whether it streams, and the fields of all types."""
    ask = functools.partial(wire.call, address, "grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
    requests = [wire.field(4, wire.first(it, 1)) for it in wire.values(wire.first(ask(wire.field(7, b"*")), 6), 1)]
    methods, types = {}, {}

    def add_types(scope, descriptors):
        for descriptor in descriptors:
            name = scope + b"." + wire.first(descriptor, 1)
            types[name] = wire.values(descriptor, 2)
            add_types(name, wire.values(descriptor, 3))

    # The loop also visits the files that it appends.
    for request in requests:
        file = wire.first(ask(request), 4, 1)
        requests += {wire.field(3, name) for name in wire.values(file, 3)} - set(requests)
        package = wire.first(file, 2)
        add_types(b"." + package, wire.values(file, 4))
        for service in wire.values(file, 6):
            for method in wire.values(service, 2):
                name = b"%s.%s/%s" % (package, wire.first(service, 1), wire.first(method, 1))
                methods[name.decode()] = wire.first(method, 2), wire.first(method, 6)
    return methods, types


def costly_messages(types, name, seen):
    """Yields a field's name and a message in which it is costly, for each field that has not been seen."""
    if name in seen:
        return
    seen.add(name)
    for field in types[name]:
        title, number, label, kind, inner = (wire.first(field, it) for it in [1, 3, 4, 5, 6])
        if label == REPEATED:
            # Just under UNRESERVED_BYTES in grpc_api/src/framing.rs.
            item, count = {STRING: (b"", 130_000), BYTES: (b"", 130_000), MESSAGE: (b"", 195_000)}.get(kind, (1, 195_000))
            yield title.decode(), wire.field(number, item) * count
        elif kind in (STRING, BYTES):
            yield title.decode(), wire.field(number, b"a" * 1_000_000)
        if kind == MESSAGE:
            for path, message in costly_messages(types, inner, seen):
                yield f"{title.decode()}.{path}", wire.field(number, message)


def messages(address):
    """Yields a description and a request for each list and string in the requests of all gRPC methods."""
    (methods, types), seen = reflect(address), set()

    def request(method, message, streams):
        wire.call(address, method, message, 0.3 if streams else 30)
        # One thread serves both, so this returns after the message has been decoded.
        assert wire.call(address, "pdpb.PD/GetMembers", b""), "the node has stopped answering"

    contexts = {is_raw: wire.field(1, wire.context(address, b"r\0\0\0" if is_raw else b"x\0\0\0")) for is_raw in [True, False]}
    # BatchCommands comes last, so that each type is first sent with a valid context.
    for method, (name, streams) in sorted(methods.items(), key=lambda it: "BatchCommands" in it[0]):
        has_context = types[name] and wire.first(types[name][0], 6) == b".kvrpcpb.Context"
        context = contexts["Raw" in method] if has_context else b""
        for path, message in costly_messages(types, name, seen):
            yield f"{method} with a costly `{path}`", functools.partial(request, method, context + message, streams)


def peak_bytes(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        return int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) << 10


def measure(pid, request):
    """Returns how much the node's peak memory grows during `request`, and the CPU time that it takes."""
    clock = ~pid << 3 | 2  # What clock_getcpuclockid returns.
    with open(f"/proc/{pid}/clear_refs", "w", encoding="ascii") as file:
        file.write("5")  # Resets the peak.
    peak, began = peak_bytes(pid), time.clock_gettime(clock)
    request()
    return peak_bytes(pid) - peak, time.clock_gettime(clock) - began


def main(kind, target, pid):
    pid, costs = int(pid), []
    for what, request in {"heads": heads, "bodies": bodies, "messages": messages}[kind](target):
        growth, seconds = measure(pid, request)
        if growth >> 20 > MAX_GROWTH_MIB:
            sys.exit(f"{what} took {growth >> 20} MiB more")
        if seconds > MAX_SECONDS[kind]:
            # The node's background work counts too, but does not repeat.
            seconds = min(measure(pid, request)[1] for _ in range(3))
        if seconds > MAX_SECONDS[kind]:
            sys.exit(f"{what} took {seconds:.2f} s of CPU time")
        costs.append((seconds, growth))
    assert len(costs) > 100, f"found only {len(costs)} requests"
    seconds, growth = map(max, zip(*costs))
    print(f"  sent {len(costs)} requests; none took over {seconds * 1000:.0f} ms or {growth >> 20} MiB")


main(*sys.argv[1:])
