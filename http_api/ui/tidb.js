// Reads TiDB's keys. Pure. Bytes are held as strings with one character for each.
//
//   t {table} _r {handle}           a row; the handle is an integer, or the values of a clustered key
//   t {table} _i {index} {values}   an entry of an index
//   m {name} {type} {field}         the schema and other metadata
//
// A Region's boundary may end anywhere, and the API cuts long keys, so every part after the table is optional.

/** Set in the id under which TiDB collects changes to an index that it is building. */
const TEMPORARY_INDEX = 0x7fffn << 48n;
/** The bytes that a decimal number needs for up to nine digits. */
const DIGIT_BYTES = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

const codes = (text) => Uint8Array.from(text, (c) => c.charCodeAt(0));
const unsigned = (text) => codes(text).reduce((n, byte) => (n << 8n) | BigInt(byte), 0n);
const signed = (text) => unsigned(text) - (1n << 63n);

function readable(text) {
  const decoded = new TextDecoder().decode(codes(text));
  return /[\p{C}\ufffd]/u.test(decoded) ? text.replace(/[^ -~]/g, (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`) : decoded;
}

/** Reads memcomparable bytes: groups of eight, each followed by 255 minus its padding. `rest` is absent if they are cut. */
function groups(text) {
  let value = "";
  for (let at = 0; ; at += 9) {
    if (at + 9 > text.length) return { value: value + text.slice(at) };
    const used = text.charCodeAt(at + 8) - 247;
    if (used < 0 || /[^\0]/.test(text.slice(at + used, at + 8))) return null;
    value += text.slice(at, at + used);
    if (used < 8) return { value, rest: text.slice(at + 9) };
  }
}

function float(text) {
  const bits = codes(text);
  return new DataView((bits[0] & 0x80 ? bits.with(0, bits[0] ^ 0x80) : bits.map((byte) => ~byte)).buffer).getFloat64(0);
}

/** Reads MySQL's binary decimal: its precision, its scale, and words of up to nine digits. */
function decimal(text) {
  const [precision, scale, first] = codes(text);
  if (!(precision >= scale && first != null)) return null;
  const nines = (digits) => Array(Math.floor(digits / 9)).fill(9);
  let [at, digits] = [2, ""];
  for (const count of [(precision - scale) % 9, ...nines(precision - scale), ...nines(scale), scale % 9].filter(Boolean)) {
    const word = codes(text.slice(at, at + DIGIT_BYTES[count])).map((byte, i) => byte ^ (first & 0x80 ? 0 : 0xff) ^ (at + i === 2 ? 0x80 : 0));
    digits += String(word.reduce((n, byte) => n * 256 + byte, 0)).padStart(count, "0");
    at += DIGIT_BYTES[count];
  }
  const whole = BigInt(digits.slice(0, precision - scale));
  return at <= text.length && [`${first & 0x80 ? "" : "-"}${whole}${scale ? `.${digits.slice(-scale)}` : ""}`, text.slice(at)];
}

/** Returns the first value of an index and the bytes after it, unless it is cut or of another type. */
function datum(text) {
  const [flag, body] = [text.charCodeAt(0), text.slice(1)];
  if (flag === 0) return ["NULL", body];
  if (flag === 6) return decimal(body);
  const string = flag === 1 && groups(body);
  if (string) return [`"${readable(string.value)}${string.rest == null ? "…" : ""}"`, string.rest ?? ""];
  const number = { 3: signed, 4: unsigned, 5: float, 7: signed }[flag];
  return number && body.length >= 8 && [number(body.slice(0, 8)), body.slice(8)];
}

function values(text) {
  const all = [];
  while (text) {
    const [value, rest] = datum(text) || ["…", ""];
    all.push(value);
    text = rest;
  }
  return all.length ? ` (${all.join(", ")})` : "";
}

function table(key) {
  const [, id, kind, rest] = key.match(/^t(\x80[^]{7})(?:_([ri])([^]*))?$/) ?? [];
  if (!id) return null;
  const name = (long, short) => ({ long: `table ${signed(id)}${long && `, ${long}`}`, short: `t${signed(id)} ${short}`.trim() });
  if (!kind) return name("", "");
  if (kind === "r" && rest.length > 8 && rest[0] >= "\x01" && rest[0] <= "\x07") return name(`row${values(rest)}`, `r${values(rest)}`);
  if (!rest) return name(kind === "r" ? "rows" : "indexes", kind);
  const number = signed(rest.slice(0, 8).padEnd(8, "\0"));
  if (kind === "r") return name(`${rest.length > 8 ? "after " : ""}row ${number}`, `r${number}`);
  const isTemporary = number >= TEMPORARY_INDEX;
  const index = `${isTemporary ? number - TEMPORARY_INDEX : number}${values(rest.slice(8))}`;
  return name(`${isTemporary ? "new " : ""}index ${index}`, `i${index}`);
}

function meta(key) {
  const name = key.startsWith("m") && groups(key.slice(1));
  if (!name || !/^(\0{7}[a-zA-Z]|$)/.test(name.rest ?? "?")) return null;
  const field = groups(name.rest.slice(8))?.value;
  const text = readable(name.value) + (field ? `, ${readable(field)}` : "");
  return { long: `metadata ${text}`, short: `m ${text}` };
}

/** Returns a `long` and a `short` name for a key of TiDB, or null for any other key. */
export function tidbKey(key) {
  // API V2 puts `x` and the id of a keyspace first.
  const plain = (key) => table(key) ?? meta(key) ?? (key.startsWith("x") ? table(key.slice(4)) ?? meta(key.slice(4)) : null);
  // PD's clients encode the whole key once more.
  return plain(key) ?? plain(groups(key)?.value ?? "");
}
