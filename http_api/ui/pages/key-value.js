// Shows a value as a document, as text or in hexadecimal, and reads it back from an editor.
import { useMemo } from "../vendor/hooks.js";
import { fromHex, toHex, toText, utf8 } from "../binary.js";
import { bytes, count } from "../format.js";
import { compact, indented, isDocument, syntaxError } from "../json.js";
import { html } from "../parts.js";

export const MODES = { json: "JSON", text: "Text", hex: "Hex" };
const MAX_SHOWN_CHARS = 100_000;

/** Returns the start of a value from the API, for a cell of a table. */
export const excerpt = (value) => bytes(typeof value === "string" ? value : { b64: value.b64.slice(0, 120) }, 80);

/** Returns the text that stands for `value` in `mode`, or null if an editor in that mode would damage it. */
export function toEditor(value, mode) {
  if (mode === "hex") return toHex(value).replace(/../g, (pair, at) => (at === 0 ? pair : `${at % 32 ? " " : "\n"}${pair}`));
  const text = toText(value);
  if (text === null) return null;
  if (mode === "json") return syntaxError(text) ? null : hasLayout(value) ? text.replace(/\r\n?/g, "\n") : indented(text);
  // A text area turns carriage returns into line feeds, and hides other control characters.
  return /[^\P{Cc}\n\t]/u.test(text) ? null : text;
}

/** Returns whether a document has lines of its own. It is then shown and saved as written, and otherwise saved on one line. */
export const hasLayout = (value) => Boolean(toText(value)?.trim().includes("\n"));

export const modeOf = (value) => (isDocument(toText(value) ?? "") ? "json" : toEditor(value, "text") === null ? "hex" : "text");

/** Returns `{value}`, or `{error}` if `text` is not valid in `mode`. */
export function fromEditor(text, mode, keepsLayout) {
  if (mode === "text") return { value: utf8(text) };
  if (mode === "hex") return fromHex(text) ? { value: fromHex(text) } : { error: "The value is not pairs of hexadecimal digits" };
  const error = syntaxError(text);
  return error ? { error: `The value is not JSON: ${error}` } : { value: utf8(keepsLayout ? text : compact(text)) };
}

export function Value({ value, label }) {
  const text = useMemo(() => {
    const mode = modeOf(value);
    return toEditor(mode === "hex" ? value.subarray(0, MAX_SHOWN_CHARS) : value, mode);
  }, [value]);
  if (!value.length) return html`<p class="soft">The value is empty.</p>`;
  return html`<pre tabindex="0" aria-label=${label}>${text.slice(0, MAX_SHOWN_CHARS)}</pre>
    ${text.length > MAX_SHOWN_CHARS && html`<p class="soft">Only the first ${count(MAX_SHOWN_CHARS)} characters are shown.</p>`}`;
}
