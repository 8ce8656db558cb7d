// Fetches the whole result of a query, and turns it into a file.
import { elements, fields, isDocument, object } from "./json.js";
import { authorization } from "./token.js";

const PAGE_ROWS = "10000";
const MAX_FILE_BYTES = 1 << 30;

/** Follows the rules of `troupe query -o csv`, including the apostrophe that keeps a spreadsheet from running text. */
function csvLine(cells) {
  const plain = (json) => (json.startsWith('"') ? JSON.parse(json).replace(/^(?='*(?:[=+\-@\t\r]|\{"(?:b64|hex)":))/, "'") : json === "null" ? "" : json);
  const quoted = (text) => (/[",;\t\r\n]/.test(text) || text.trim() !== text || (!text && cells.length === 1) ? `"${text.replaceAll('"', '""')}"` : text);
  return `${cells.map(plain).map(quoted).join(",")}\n`;
}

/** How each format writes the names of the columns, and a row of cells in JSON. Excel needs the byte order mark. */
const FORMATS = {
  csv: { head: (columns) => `\ufeff${csvLine(columns.map((name) => JSON.stringify(name)))}`, row: csvLine },
  jsonl: { head: () => "", row: (cells, columns) => `${object(columns.map((name, at) => [name, cells[at]]))}\n` },
};

/** Returns the query for the page at `cursor`. A query without pages stays one stream, which is faster. */
function pageOf(body, cursor) {
  const given = isDocument(body) && body.trim().startsWith("{") ? fields(body) : [];
  if (!given.some(([name, json]) => name === "page_size" && json !== "null")) return body;
  const others = given.filter(([name]) => name !== "page_size" && name !== "cursor");
  return object([...others, ["page_size", PAGE_ROWS], ["cursor", JSON.stringify(cursor)]]);
}

/** Yields the complete lines of a response, as many at a time as have arrived. */
async function* batches(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    const lines = next.value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    yield lines;
  }
}

/** Returns `{file, rows, notices}`, or `{problem}`. It never returns a part of the result. */
export async function resultFile(body, format, signal, onRows) {
  const [{ head, row }, parts, notices] = [FORMATS[format], [], new Map()];
  let [columns, cursor, rows, size] = [null, null, 0, 0];
  try {
    do {
      const response = await fetch("/v1/query", { method: "POST", headers: { ...authorization, Accept: "application/x-ndjson" }, body: pageOf(body, cursor), signal });
      if (!response.ok) return { problem: await response.json() };
      let last = null;
      for await (const lines of batches(response)) {
        let text = "";
        for (const line of lines) {
          if (line.startsWith("[")) {
            text += row(elements(line), columns);
            rows++;
          } else {
            last = JSON.parse(line);
            if (last.columns && !columns) text += head((columns = last.columns));
          }
        }
        parts.push(new Blob([text]));
        size += parts.at(-1).size;
        if (size > MAX_FILE_BYTES) return { problem: { title: "The result is larger than 1 GiB", detail: "save it with troupe query" } };
        onRows(rows);
      }
      if (!last?.done) return { problem: last?.error ?? { title: "The result was cut off", detail: "try again" } };
      last.notices?.forEach((notice) => notices.set(notice.message, notice));
      cursor = last.next_cursor;
    } while (cursor);
  } catch (error) {
    return signal.aborted ? {} : { problem: { title: "The result was cut off", detail: error.message } };
  }
  return { file: new Blob(parts), rows, notices: [...notices.values()] };
}

export function saveFile(file, name) {
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
