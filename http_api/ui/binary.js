// Converts between the forms of keys and values: bytes, text, hexadecimal digits, and the API's text or `{b64}`. Pure.

const DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export const utf8 = (text) => new TextEncoder().encode(text);
export const toHex = (bytes) => Array.from(bytes, (byte) => DIGITS[byte]).join("");
export const fromApi = (value) => (typeof value === "string" ? utf8(value) : Uint8Array.from(atob(value.b64), (c) => c.charCodeAt(0)));
export const areEqual = (a, b) => a.length === b.length && a.every((byte, at) => byte === b[at]);

/** Ignores whitespace. Returns null if the rest is not pairs of hexadecimal digits. */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Returns null unless `bytes` are UTF-8. A byte order mark is kept. */
export function toText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** Returns a key as text, or null if it is not UTF-8 or has control characters. */
export function keyText(key) {
  const text = toText(key);
  return text === null || /\p{Cc}/u.test(text) ? null : text;
}

/** Returns a key in the form that `keyName` takes. */
export const keyToApi = (key) => keyText(key) ?? { b64: btoa(String.fromCharCode(...key)) };

/** Returns the parameters that put a key into the page's address, under `name` or `name_hex`. */
export function keyParams(name, key) {
  const text = key && keyText(key);
  return { [name]: text, [`${name}_hex`]: key && text === null ? toHex(key) : null };
}

/** The reverse of `keyParams`. A missing key is empty. */
export const keyFromParams = (name, params) => fromHex(params[`${name}_hex`] ?? "?") ?? utf8(params[name] ?? "");
