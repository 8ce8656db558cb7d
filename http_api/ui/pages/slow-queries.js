// Recent slow queries, with their text if the user may see it.
import { ms, time } from "../format.js";
import { useFetch } from "../live.js";
import { Card, Table, html } from "../parts.js";

const MAX_ROWS = 10;
const HIDDEN = "The text is hidden, because you may not read all keys of this query.";

const textOf = ({ text, truncated }) => (truncated ? `${text}…` : text);

/** Shows nothing until there is a slow query, or to a user who may not list them. */
export function SlowQueries({ version, onChoose }) {
  const { data } = useFetch("/v1/query/slow", version);
  if (!data?.items.length) return null;
  const cell = (it) => (it.text === null ? html`<span class="soft">${HIDDEN}</span>` : html`<code>${textOf(it).replace(/\n\s*/g, " ").replace(/(?<=^[^]{200})[^]+/, "…")}</code>`);
  return html`<${Card} title="Slow or failed queries" kind="slow" note=${data.silent.length > 0 && `Without node ${data.silent.join(", ")}`}>
    <${Table} rows=${data.items} limit=${MAX_ROWS} columns=${[
      ["Time", (it) => (it.trace ? html`<a href="#/trace/${it.trace}">${time(it.at)}</a>` : time(it.at)), "nowrap"],
      ["Took, ms", (it) => (it.status >= 500 ? html`<b class="trouble">✕ ${ms(it.took_us)}</b>` : ms(it.took_us)), "number"],
      ["Query", cell],
      ["", (it) => it.text !== null && html`<button aria-label="Edit the query of ${time(it.at)}" onClick=${() => onChoose(textOf(it))}>Edit</button>`, "number"],
    ]} />
  <//>`;
}

/** The text of the slow query that a trace belongs to, if it is still kept. */
export function QueryOfTrace({ trace }) {
  const { data } = useFetch(trace.spans[0].name === "query" && "/v1/query/slow");
  const query = data?.items.find((it) => it.trace === trace.id);
  if (!query) return null;
  return html`<${Card} title="Query">
    <div class="body">${query.text === null ? html`<p class="soft">${HIDDEN}</p>` : html`<pre tabindex="0" aria-label="Text of the query">${textOf(query)}</pre>`}</div>
  <//>`;
}
