"""Just enough HTTP/2 and protobuf for one BatchCommands stream, so that no packages are needed."""
import socket

from wire import field, varint

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = b"\0\4"
WINDOW = (1 << 30).to_bytes(4, "big")
RAW_GET, RAW_PUT = 13, 15
API_V2 = 2


def delimited(message):
    """Yields the number and the bytes of each field. All must be length-delimited."""
    while message:
        length, end = 0, next(i for i, byte in enumerate(message) if i > 0 and byte < 128) + 1
        for byte in reversed(message[1:end]):
            length = length << 7 | byte & 127
        yield message[0] >> 3, message[end : end + length]
        message = message[end + length :]


class Stream:
    """Sends raw requests in keyspace 0 to the leader of `region`, as the JSON API describes it."""

    def __init__(self, address, region):
        epoch = field(1, int(region["epoch"]["conf_ver"])) + field(2, int(region["epoch"]["version"]))
        self.context = field(1, field(1, region["id"]) + field(2, epoch) + field(21, API_V2))
        self.socket = socket.create_connection(address.split(":"), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.data = self.socket.makefile("rb"), b""
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0, INITIAL_WINDOW_SIZE + WINDOW)
        self.send(WINDOW_UPDATE, 0, 0, WINDOW)
        headers = [":method", "POST", ":scheme", "http", ":authority", address]
        headers += [":path", "/tikvpb.Tikv/BatchCommands", "content-type", "application/grpc"]
        texts = [varint(len(text)) + text.encode() for text in headers]
        pairs = (b"\0" + name + value for name, value in zip(texts[::2], texts[1::2]))
        self.send(HEADERS, END_HEADERS, 1, b"".join(pairs))

    def close(self):
        self.input.close()
        self.socket.close()

    def send(self, kind, flags, stream, payload):
        head = len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big")
        self.socket.sendall(head + payload)

    def read(self, count):
        while len(self.data) < count:
            head = self.input.read(9)
            assert head, "the server closed the connection"
            kind, flags, payload = head[3], head[4], self.input.read(int.from_bytes(head[:3], "big"))
            has_ended = kind in (RST_STREAM, GOAWAY) or kind == HEADERS and flags & END_STREAM
            assert not has_ended, f"the server ended the stream: {payload}"
            if kind == DATA:
                self.data += payload
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.send(kind, ACK, 0, payload if kind == PING else b"")
        wanted, self.data = self.data[:count], self.data[count:]
        return wanted

    def call(self, method, requests):
        """Sends `requests` in one message, and returns the responses in any order."""
        message = b"".join(
            field(1, field(method, self.context + request)) + field(2, number)
            for number, request in enumerate(requests)
        )
        self.send(DATA, 0, 1, b"\0" + len(message).to_bytes(4, "big") + message)
        responses = []
        while len(responses) < len(requests):
            batch = self.read(int.from_bytes(self.read(5)[1:], "big"))
            responses += [dict(delimited(it))[method] for number, it in delimited(batch) if number == 1]
        return responses

    def put(self, keys, value):
        responses = self.call(RAW_PUT, [field(2, b"r\0\0\0" + key) + field(3, value) for key in keys])
        assert not any(responses), responses

    def get(self, keys, value):
        responses = self.call(RAW_GET, [field(2, b"r\0\0\0" + key) for key in keys])
        assert all(value in response for response in responses), responses
