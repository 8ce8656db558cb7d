"""Just enough protobuf and gRPC to send single messages with curl."""

import os
import subprocess


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, value):
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def message(fields):
    return b"".join(field(number, value) for number, value in fields.items())


def read_varint(data, at):
    end = next(end for end in range(at, len(data)) if data[end] < 128) + 1
    return sum((byte & 127) << 7 * place for place, byte in enumerate(data[at:end])), end


def values(data, wanted):
    """Returns the values of one field. The message must hold only varints, bytes and messages."""
    found, at = [], 0
    while at < len(data):
        tag, at = read_varint(data, at)
        value, at = read_varint(data, at)
        if tag & 7 == 2:
            value, at = data[at : at + value], at + value
        if tag >> 3 == wanted:
            found.append(value)
    return found


def first(data, *path):
    """Returns the first value at a path of field numbers, or None."""
    for number in path:
        data = next(iter(values(data or b"", number)), None)
    return data


def call(address, method, request, seconds=30):
    """Returns the response, or None if there is none. Uses TLS if TROUPE_CERTS is set."""
    scheme, options = "http", ["--http2-prior-knowledge"]
    if certs := os.environ.get("TROUPE_CERTS"):
        scheme = "https"
        options = ["--cacert", f"{certs}/ca.crt", "--cert", f"{certs}/client.crt", "--key", f"{certs}/client.key"]
    options += ["--noproxy", "*", "--max-time", str(seconds), "-H", "Content-Type: application/grpc"]
    frame = len(request).to_bytes(5, "big") + request
    command = ["curl", "-s", *options, "--data-binary", "@-", f"{scheme}://{address}/{method}"]
    output = subprocess.run(command, input=frame, capture_output=True, check=False).stdout
    return output[5 : 5 + int.from_bytes(output[1:5], "big")] if output else None


def context(address, key):
    """Returns the context for a request with this key, which must be shorter than eight bytes."""
    encoded = key.ljust(8, b"\0") + bytes([247 + len(key)])
    region = first(call(address, "pdpb.PD/GetRegion", field(2, encoded)), 2)
    return message({1: first(region, 1), 2: first(region, 4), 21: 2})
