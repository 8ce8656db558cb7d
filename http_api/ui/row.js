// Reads one key, and changes it only if it still is as it was read.
//
// A row is `{value, version, ttlMs, committedAt, lease, leaseProblem}`. That of a missing key has none of these.
import { fromApi, keyText, toHex, toText } from "./binary.js";
import { send } from "./live.js";
import { query } from "./route.js";

/** A row does not name its lease, so the node searches a page of 1,000 leases at a time. */
const MAX_LEASE_PAGES = 10;
const MAX_CURL_BYTES = 1000;

/** @returns {Promise<{data?: any, problem?: any}>} */
const get = (path) => send({ method: "GET", path, headers: {}, body: "" });

export function keyPath(base, key, params = {}) {
  const text = keyText(key);
  // A browser would normalise the keys `.` and `..` in a path.
  const isPlain = text !== null && !/^\.\.?$/.test(text);
  return `${base}/${isPlain ? encodeURIComponent(text) : toHex(key)}${query({ kenc: isPlain ? null : "hex", ...params })}`;
}

async function readValue(space, key) {
  const { data, problem } = await get(keyPath(`/v1/${space}/keys`, key));
  if (problem) return problem.code === "KEY_NOT_FOUND" ? { row: {} } : { problem };
  return { row: { value: fromApi(data.value), version: data.version ?? data.etag, ttlMs: data.ttl_ms, committedAt: data.committed_at } };
}

async function findLease(key) {
  let cursor;
  for (let page = 0; page < MAX_LEASE_PAGES; page++) {
    const { data, problem } = await get(`/v1/leases${query({ key: toHex(key), kenc: "hex", limit: 1000, cursor })}`);
    if (problem) return { leaseProblem: problem.detail ?? problem.title };
    cursor = data.next_cursor;
    if (!cursor) return { lease: data.items[0]?.lease };
  }
  return { leaseProblem: "there are too many leases to search" };
}

/** Returns `{row}` or `{problem}`. */
export async function readRow(space, key) {
  const { row, problem } = await readValue(space, key);
  return row?.value && space === "kv" ? { row: { ...row, ...(await findLease(key)) } } : { row, problem };
}

const headers = ({ version }) => ({ ...(version ? { "If-Match": `"${version}"` } : { "If-None-Match": "*" }), "Kv-Trace": "1" });

/** Returns the request that replaces `row`. It keeps the lease, and the expiry unless `ttl` is a duration or `none`. */
export function putRequest(space, key, row, value, ttl) {
  const kept = row.ttlMs == null ? null : `${Math.max(row.ttlMs, 1)}ms`;
  const path = keyPath(`/v1/${space}/keys`, key, { ttl: ttl === "none" ? null : ttl || kept, lease: row.lease });
  return { method: "PUT", path, headers: headers(row), body: value };
}

export const deleteRequest = (space, key, row) => ({ method: "DELETE", path: keyPath(`/v1/${space}/keys`, key), headers: headers(row), body: "" });

/** Returns a put as `Curl` takes it. A value that does not suit a command line comes from a file. */
export function forCurl(request) {
  const text = request.body.length <= MAX_CURL_BYTES ? toText(request.body) : null;
  return text === null || /[^\P{Cc}\n\t]/u.test(text) ? { ...request, body: "", file: "value.bin" } : { ...request, body: text };
}

/** Returns whether a write that failed may have taken effect. Only the node's own refusal rules that out. */
export const isUnknown = (problem) => problem.outcome !== "not_applied";

/** Returns the `problem` of a new attempt. Its refusal does not rule out that the `earlier` one took effect. */
export const afterAttempt = (earlier, problem) => (problem && earlier && isUnknown(earlier) ? { ...problem, outcome: "unknown" } : problem);

export const traceOf = (reply) => reply.headers?.get("kv-trace-url")?.split("/").at(-1);

/** Returns `{trace}` if the value was written, or else `{conflict}` with the current row, or `{problem}`. */
export async function saveRow(space, key, base, value, ttl) {
  // The time to live has run on since `base` was read, and a raw key's etag does not cover it.
  const fresh = await readValue(space, key);
  if (fresh.problem) return { problem: { ...fresh.problem, outcome: "not_applied" } };
  const reply = await send(putRequest(space, key, { ...base, ttlMs: fresh.row.ttlMs }, value, ttl));
  if (!reply.problem) return { trace: traceOf(reply) };
  const current = ["CAS_MISMATCH", "LEASE_NOT_FOUND"].includes(reply.problem.code) ? (await readRow(space, key)).row : null;
  return current && (reply.problem.code === "CAS_MISMATCH" || current.version !== base.version) ? { conflict: current } : { problem: reply.problem };
}
