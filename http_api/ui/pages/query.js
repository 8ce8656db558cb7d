// Runs a query, and shows its result as a table and a plot, beside what it cost.
import { useEffect, useState } from "../vendor/hooks.js";
import { capital, count, most, ms, plural, size, words } from "../format.js";
import { elements, fields } from "../json.js";
import { send } from "../live.js";
import { Bar, Card, Choice, Curl, Facts, Heading, Problem, Table, html } from "../parts.js";
import { resultFile, saveFile } from "../result-file.js";
import { SlowQueries } from "./slow-queries.js";

const MAX_ROWS = 200;
const MAX_BARS = 20;
const MAX_CELL_CHARS = 200;
const EXAMPLES = {
  Groups: { group_by: "key.substring(0, 1)", agg: [{ count: {} }, { sum: "size(value)" }], order_by: [{ desc: "count" }], limit: 20 },
  Largest: { select: ["key", "size(value)"], order_by: [{ desc: "size(value)" }], limit: 10 },
  Filter: { from: { prefix: "user/" }, where: "json.age >= 18", select: ["key", "json.name"], limit: 50 },
};

const example = (name) => `{\n${Object.entries({ ...EXAMPLES[name], explain: true }).map(([field, value]) => `  "${field}": ${JSON.stringify(value)}`).join(",\n")}\n}`;

/** Returns the cells of the first rows as the node wrote them, so that numbers keep all their digits. */
const exactRows = (text) => elements(new Map(fields(text)).get("rows")).slice(0, MAX_ROWS).map(elements);

function cell(json) {
  const text = json.startsWith('"') ? JSON.parse(json) : json;
  return text.length > MAX_CELL_CHARS ? `${text.slice(0, MAX_CELL_CHARS)}…` : text;
}

const isNumeric = (rows, column) => rows.some((row) => row[column] !== null) && rows.every((row) => row[column] === null || typeof row[column] === "number");

/** One bar per row for a numeric column, labelled by the first column. Negative values extend to the left. */
function Plot({ columns, rows, exact }) {
  const [chosen, choose] = useState();
  const numeric = columns.map((_, column) => column).filter((column) => column > 0 && isNumeric(rows, column));
  if (!numeric.length) return null;
  const column = numeric.includes(chosen) ? chosen : numeric[0];
  const values = rows.slice(0, MAX_BARS).map((row) => (Number.isFinite(row[column]) ? row[column] : 0));
  const [below, above] = [most(values, (value) => -value), most(values, (value) => value)];
  const share = (value) => 56 * (value / (below + above || 1));
  const choice = numeric.length > 1 && html`<${Choice} label="Column to plot" options=${Object.fromEntries(numeric.map((it) => [it, columns[it]]))} value=${String(column)} onChange=${(it) => choose(Number(it))} />`;
  return html`<${Card} title="${columns[column]} by ${columns[0]}" note=${choice} footer=${rows.length > MAX_BARS && `The first ${MAX_BARS} rows.`}>
    <div class="body"><svg class="wide" height=${values.length * 22} role="img" aria-label="Bars for the column ${columns[column]} of the table">
      ${values.map((value, i) => html`
        <text y=${i * 22 + 15}>${cell(exact[i][0]).slice(0, 24)}</text>
        <rect class="fill-work" x="${26 + share(below + Math.min(value, 0))}%" y=${i * 22 + 4} width="${share(Math.abs(value))}%" height="14" rx="1" />
        <text class="strong" x="100%" y=${i * 22 + 15} text-anchor="end">${rows[i][column]?.toLocaleString("en", { maximumSignificantDigits: 12 }) ?? "null"}</text>`)}
    </svg></div>
  <//>`;
}

const Cost = ({ explain }) => html`<${Card} title="Cost" footer="Times are summed over all tasks.">
  <div class="body"><${Facts} facts=${[
    ["Index", explain.index ?? "none"],
    ["Tasks", `${count(explain.tasks)} in ${plural(explain.regions, "Region")}`],
    ["From the cache", plural(explain.cached_tasks, "task")],
    ["Read by the Stores", size(explain.bytes_scanned)],
    ["Sent to this node", size(explain.bytes_received)],
  ]} /></div>
  <${Table} rows=${explain.executors} columns=${[
    ["Executor", (it) => words(it.name)],
    ["Rows out", (it) => count(it.rows), "number"],
    ["ms", (it) => ms(it.time_us), "number"],
    ["", (it) => html`<${Bar} value=${it.time_us} max=${most(explain.executors, (other) => other.time_us)} fill="work" />`],
  ]} />
<//>`;

function title({ rows, explain, next_cursor }) {
  return `${next_cursor ? "A page of " : ""}${plural(rows.length, "row")}${explain ? ` from ${plural(explain.rows_scanned, "document")}` : ""}`;
}

const Notices = ({ notices }) => notices?.map((notice) => html`<p role="status">Note: ${capital(notice.message)}.</p>`);

/** Returns the state of the latest download, a function that starts one, and one that stops and forgets it. */
function useDownload() {
  const [state, setState] = useState({});
  const { controller } = state;
  useEffect(() => () => controller?.abort(), [controller]);
  const start = async (body, format) => {
    const controller = new AbortController();
    const show = (state) => controller.signal.aborted || setState(state);
    show({ controller, rows: 0 });
    const { file, ...outcome } = await resultFile(body, format, controller.signal, (rows) => show({ controller, rows }));
    if (file && !controller.signal.aborted) saveFile(file, `query.${format}`);
    show(outcome);
  };
  return [state, start, () => (controller?.abort(), setState({}))];
}

export function Query() {
  const [body, setBody] = useState(example("Groups"));
  const [{ data, problem, exact, isBusy }, setReply] = useState({});
  const [download, startDownload, stopDownload] = useDownload();
  const request = { method: "POST", path: "/v1/query", body };
  const submit = async (event) => {
    event.preventDefault();
    if (!download.controller) stopDownload();
    setReply({ isBusy: true });
    const reply = await send(request);
    setReply({ ...reply, exact: reply.data && exactRows(reply.text) });
  };
  return html`
    <${Heading} title=${data ? title(data) : "Query your documents"} lead="Each Region computes its part where the data is. Expressions are CEL over key, value and json.">
      <${Choice} label="Examples" options=${Object.fromEntries(Object.keys(EXAMPLES).map((name) => [name, name]))}
        value=${Object.keys(EXAMPLES).find((name) => example(name) === body)} onChange=${(name) => setBody(example(name))} />
    <//>
    <div class="split halves query-page">
      <div class="stack">
        <${Card} title="Query" note=${html`<a href="/docs/">API reference</a>`}>
          <form class="body stack tight" onSubmit=${submit}>
            <textarea aria-label="Query" rows="8" spellcheck=${false} value=${body} onInput=${(event) => setBody(event.target.value)} />
            <${Curl} request=${{ ...request, body: body.replace(/\n\s*/g, "") }} />
            <div class="row">
              <button class="primary" disabled=${isBusy}>Run</button>
              ${Object.entries({ csv: "CSV", jsonl: "JSON lines" }).map(([format, name]) =>
                html`<button type="button" onClick=${() => download.controller || startDownload(body, format)}>Download ${name}</button>`)}
              ${download.controller && html`<button type="button" onClick=${stopDownload}>Stop</button>`}
            </div>
            ${download.rows != null && html`<p role="status">${download.controller ? `Fetched ${plural(download.rows, "row")} so far…` : `Downloaded ${plural(download.rows, "row")}.`}</p>`}
            <${Problem} problem=${download.problem ?? problem} />
            <${Notices} notices=${download.notices ?? data?.notices} />
          </form>
        <//>
        ${data?.explain && html`<${Cost} explain=${data.explain} />`}
      </div>
      <div class="stack">
        ${data && html`<${Plot} columns=${data.columns} rows=${data.rows} exact=${exact} />`}
        <${Card} title="Result" footer=${(data?.rows.length > MAX_ROWS || data?.next_cursor) && `The first ${plural(exact.length, "row")}. A download has the whole result.`}>
          <${Table} rows=${isBusy ? null : (exact ?? [])} empty=${data ? "No row matches." : "Run the query to see its rows."}
            columns=${data?.columns.map((name, column) => [name, (row) => html`<code>${cell(row[column])}</code>`, isNumeric(data.rows, column) ? "number" : ""])} />
        <//>
        <${SlowQueries} version=${data ?? problem} onChoose=${(text) => (setBody(text), document.querySelector("textarea").focus())} />
      </div>
    </div>`;
}
