// Sends single gRPC calls, without generated code.
import http2 from "node:http2";

/** Encodes a protobuf message from its fields by number. Numbers become varints, and buffers stay as they are. */
export function message(fields) {
  const varint = (n) => (n < 128n ? [Number(n)] : [Number(n & 127n) | 128, ...varint(n >> 7n)]);
  return Buffer.from(Object.entries(fields).flatMap(([number, value]) => Buffer.isBuffer(value)
    ? [...varint(BigInt(number) * 8n + 2n), ...varint(BigInt(value.length)), ...value]
    : [...varint(BigInt(number) * 8n), ...varint(BigInt(value))]));
}

/** Calls a method, and returns the response with its five bytes of framing. It is empty if the call has failed. */
export async function call(address, method, request) {
  const session = http2.connect(`http://${address}`);
  const stream = session.request({ ":method": "POST", ":path": `/${method}`, "content-type": "application/grpc", te: "trailers" });
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(request.length, 1);
  stream.end(Buffer.concat([prefix, request]));
  const response = Buffer.concat(await stream.toArray());
  session.close();
  return response;
}
