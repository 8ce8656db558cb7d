// Turns figures into text. Pure.
import { tidbKey } from "./tidb.js";

export const count = (n) => (n == null ? "–" : Math.round(n).toLocaleString("en"));
export const rate = (n) => (n > 0 && n < 10 ? n.toFixed(1) : count(n));
export const ms = (us, digits = us < 100_000 ? 1 : 0) =>
  us == null ? "–" : (us / 1000).toLocaleString("en", { minimumFractionDigits: digits, maximumFractionDigits: digits });
export const plural = (n, noun, nouns = `${noun}s`) => `${count(n)} ${n === 1 ? noun : nouns}`;
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const words = (name) => name.replaceAll("_", " ");
export const sum = (items, of) => items.reduce((total, item) => total + (of(item) ?? 0), 0);
export const most = (items, of) => items.reduce((best, item) => Math.max(best, of(item) ?? 0), 0);
export const ranked = (items, of) => items.toSorted((a, b) => of(b) - of(a));

export function size(bytes) {
  if (bytes == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power && value < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(millis) {
  if (millis < 1000) return `${Math.round(millis)} ms`;
  if (millis < 100e3) return `${(millis / 1000).toFixed(millis < 10e3 ? 1 : 0)} s`;
  return millis < 6000e3 ? `${Math.round(millis / 60e3)} min` : `${(millis / 3600e3).toFixed(1)} h`;
}

/** Formats a time of day, with the date unless it is today. */
export function time(when) {
  const date = new Date(when);
  const clock = date.toLocaleTimeString("en-GB");
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? clock : `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${clock}`;
}

/** Formats a key or value from the API, which is text or `{b64}`. */
export function bytes(value, max = 60) {
  const escape = (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`;
  const text = typeof value === "string" ? value : atob(value?.b64 ?? "").replace(/[^ -~]/g, escape);
  return text.length > max ? `${text.slice(0, max)}…` : text;
}

/** TiDB's keys are never valid text. */
export const asTidbKey = (key) => (key?.b64 ? tidbKey(atob(key.b64)) : null);

/** Formats a key from the API. One of TiDB's appears as its table and its row or index, abbreviated if need be. */
export function keyName(key, max = 60) {
  const name = asTidbKey(key);
  return bytes(name ? (name.long.length <= max ? name.long : name.short) : key, max);
}

/** Formats sorted keys. A long one keeps its start, and the places where it first differs from its neighbours. */
export function distinctKeys(keys, max = 100) {
  const texts = keys.map((key) => [...keyName(key, Infinity)]);
  return texts.map((text, row) => {
    if (text.length <= max) return text.join("");
    const forks = [texts[row - 1], texts[row + 1]].filter(Boolean).map((other) => text.findIndex((c, at) => c !== other[at]));
    const places = [0, ...forks.map((at) => (at < 0 ? text.length : at))];
    const isShown = (at) => places.some((place) => at >= place - 8 && at < place + 24);
    return text.map((c, at) => (isShown(at) ? c : isShown(at - 1) ? "…" : "")).join("");
  });
}

/** Percent-encodes a key from the API. */
export const encodeKey = (key) =>
  typeof key === "string"
    ? encodeURIComponent(key)
    : atob(key.b64).replace(/[^]/g, (c) => `%${c.charCodeAt(0).toString(16).padStart(2, "0")}`);

export const spaceName = ({ space, keyspace }) => (keyspace ? `${space}@${keyspace}` : space);

export function range(it) {
  const [space, { start, end }] = [spaceName(it), it];
  if (space === "system") return "PD's own data";
  if (start == null) return end == null ? `all ${space} keys` : `${space} keys before ${keyName(end)}`;
  return `${space} keys from ${keyName(start)}${end == null ? "" : ` to ${keyName(end)}`}`;
}

/** Says what a request spent most of its time on, as in "the disk of Store 2". */
export function cause({ activity, node, place }) {
  const store = place.match(/^store-(\d+)/)?.[1];
  const causes = {
    disk: `the disk of Store ${store}`,
    network: `the network to node ${node}`,
    queue: place.endsWith("/locks") ? `a busy key${store ? ` on Store ${store}` : ""}` : `the queue of ${place}`,
    work: `the work of ${place}`,
    gateway: `the gateway of node ${node}`,
    pd: "the Placement Driver",
  };
  return causes[activity] ?? `untraced work on node ${node}`;
}

/** Returns the shell command that sends the same request. */
export function curl(origin, { method = "GET", path, body, file = "", headers = {} }, hasToken) {
  const quote = (text) => (/^[\w./:=-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
  const parts = ["curl"];
  if (origin.startsWith("https:")) parts.push('--cacert "$TROUPE_CERTS/ca.crt"');
  if (hasToken) parts.push('-H "Authorization: Bearer $TROUPE_TOKEN"');
  else if (origin.startsWith("https:")) parts.push('--cert "$TROUPE_CERTS/client.crt" --key "$TROUPE_CERTS/client.key"');
  if (method !== (body ? "POST" : "GET")) parts.push("-X", method);
  if (/[[{]/.test(path + file)) parts.push("-g");
  parts.push(quote(origin + path));
  for (const [name, value] of Object.entries(headers)) parts.push("-H", quote(`${name}: ${value}`));
  if (file) parts.push("-T", quote(file).replace(/^(?=[.-]$)/, "./"));
  if (body) parts.push(body.startsWith("@") ? "--data-raw" : "-d", quote(body));
  return parts.join(" ");
}
