// Which requests were slow, and where did the time of one go?
import { useMemo, useState } from "../vendor/hooks.js";
import { cause, count, most, ms, plural, size, time, words } from "../format.js";
import { download, useFetch, useTopic } from "../live.js";
import { Card, Choice, Curl, Facts, Heading, Legend, Pending, Problem, Table, html } from "../parts.js";
import { change, changed } from "../route.js";
import { isWaiting, sequence, tookUs, totals } from "../sequence.js";
import { SlowTransactions, withTxnLink } from "./calls.js";
import { MAX_ROWS, Messages, PathBar, Waterfall } from "./diagram.js";
import { QueryOfTrace } from "./slow-queries.js";
import { FIRST_TRACE } from "./stage.js";
import { ContendedKeys } from "./transactions.js";

const ACTIVITIES = { work: "Working", gateway: "In the gateway", disk: "Disk", network: "Network", queue: "In queues", pd: "Asking PD", unknown: "Unexplained" };
const DOWNLOADS = { perfetto: ["Perfetto", "perfetto.json"], otlp: ["OTLP", "otlp.json"], mermaid: ["Mermaid", "mmd"] };

const traceLink = ({ trace, operation }) => (trace ? html`<a href="#/trace/${trace}">${operation}</a>` : operation);
const status = ({ status }) => (status >= 500 ? html`<b class="trouble">✕ ${status}</b>` : status);

export function Traces() {
  const [slow, traced] = [useTopic("requests?limit=25"), useTopic("requests?traced&limit=25")];
  const nodes = useTopic("nodes").data;
  const scope = nodes?.total > nodes?.items.length ? ` on the first ${nodes.items.length} of ${nodes.total} nodes` : "";
  const columns = [
    ["Time", (it) => time(it.at), "nowrap"],
    ["Request", traceLink],
    ["Node", (it) => it.node, "number"],
    ["Status", status, "number"],
    ["Took, ms", (it) => ms(it.took_us), "number"],
  ];
  const recent = slow.data?.items.filter((it) => Date.now() - new Date(it.at) < 60_000);
  const causes = [...Map.groupBy(recent?.filter((it) => it.delay) ?? [], (it) => cause(it.delay))].sort((a, b) => b[1].length - a[1].length);
  const title = !recent ? "Traces" : causes[0]?.[1].length > 1 ? `Slow requests spend their time on ${causes[0][0]}` : recent.length ? "Some requests were slow in the last minute" : "No request was slow in the last minute";
  return html`
    <${Heading} title=${title + scope} lead="A trace shows every message that a request caused, on all nodes. Nodes trace a sample of requests, and more while some are slow." />
    <${ContendedKeys} />
    <${SlowTransactions} version=${slow.data?.items[0]?.id} />
    <div class="split halves">
      <${Card} title="Slow or failed" note=${slow.data?.silent.length > 0 && `No response from node ${slow.data.silent.join(", ")}`}>
        <${Table} source=${slow} rows=${slow.data?.items} steadyBy=${(it) => it.id} empty="No request has been slow or has failed."
          columns=${[...columns, ["Longest part", (it) => (it.delay ? cause(it.delay) : html`<span class="soft">${it.trace ? "–" : "not traced"}</span>`)]]} />
      <//>
      <${Card} title="Other traced requests">
        <${Table} source=${traced} rows=${traced.data?.items} columns=${columns}
          empty=${html`<div class="stack tight"><p>There are none yet. Add a header to trace a request:</p><${Curl} request=${FIRST_TRACE} /></div>`} />
      <//>
    </div>`;
}

/** Where the time went, for one trace or for two side by side. */
function Account({ traces }) {
  const longest = most(traces, tookUs);
  const sums = traces.map(totals);
  const shown = Object.entries(ACTIVITIES).filter(([key]) => sums.some((it) => it[key]));
  return html`<${Card}><table class="account stacks">
    <thead><tr><td class="untitled" /><th scope="col" class="bar">What the response waited for, in ms</th>${shown.map(([, name]) => html`<th scope="col" class="number">${name}</th>`)}<th scope="col" class="number">Total</th></tr></thead>
    <tbody>${traces.map((trace, i) => html`<tr>
      <th scope="row">${i ? html`<a href="#/trace/${trace.id}">The other</a>` : "This request"}</th>
      <td class="bar" data-title="What the response waited for, in ms"><${PathBar} trace=${trace} longest=${longest} /></td>
      ${shown.map(([key, name]) => html`<td class="number" data-title=${name}>${ms(sums[i][key] ?? 0, 2)}</td>`)}
      <td class="number" data-title="Total"><b>${ms(tookUs(trace), 2)}</b></td>
    </tr>`)}</tbody>
  </table><//>`;
}

function Span({ span, trace }) {
  const party = ({ name, node, store }) => (node == null || store ? name : `node-${node}/${name}`);
  const sync = trace.spans.find((it) => it.parent === span.id && it.kind === "log_sync");
  const shared = (sync ?? span).shared_with;
  return html`<${Card} title=${span.name} note=${words(span.kind)}><div class="body" aria-live="polite"><${Facts} facts=${[
    ["About", withTxnLink(span.about)],
    ["From", party(span.from)],
    ["To", span.to.region ? html`<a href="#/region/${span.to.region}">${party(span.to)}</a>` : party(span.to)],
    ["Sent at", `${ms(span.sent_us, 2)} ms`],
    [span.kind === "network" ? "On its way" : "Waited", `${ms(span.began_us - span.sent_us, 2)} ms`],
    ["Took", `${ms(span.done_us - span.began_us, 2)} ms`],
    sync && ["Waited for the disk", `${ms(sync.began_us - span.done_us, 2)} ms`],
    sync && ["Its sync took", `${ms(sync.done_us - sync.began_us, 2)} ms`],
    span.bytes > 0 && ["Size", size(span.bytes)],
    shared && ["In one batch with", shared.map((id) => html`<div><a href="#/trace/${id}">${id}</a></div>`)],
  ]} /></div><//>`;
}

function Others({ trace }) {
  const [slow, traced] = [useTopic("requests?limit=25"), useTopic("requests?traced&limit=25")];
  const similar = (topic) => topic.data?.items.filter((it) => it.trace && it.trace !== trace.id && it.operation === trace.spans[0].name).slice(0, 4) ?? [];
  return html`<${Card} title="Similar requests">
    <${Table} source=${traced} rows=${traced.data && [...similar(slow), ...similar(traced)]} steadyBy=${(it) => it.id} empty="No other request of this kind was traced." columns=${[
      ["Time", (it) => html`<a href="#/trace/${it.trace}">${time(it.at)}</a>`],
      ["Took, ms", (it) => ms(it.took_us), "number"],
      ["", (it) => html`<a href=${changed({ with: it.trace })}>Compare</a>`, "number"],
    ]} />
  <//>`;
}

function headline(trace) {
  const { delay } = trace;
  if (!delay) return `${trace.spans[0].name} took ${ms(tookUs(trace))} ms`;
  const part = `${ms(delay.took_us)} of ${ms(tookUs(trace))} ms`;
  return isWaiting(delay.activity) && delay.activity !== "unknown" ? `This request waited ${part} for ${cause(delay)}` : `This request spent ${part} on ${cause(delay)}`;
}

export function Trace({ id, params }) {
  const reply = useFetch(`/v1/traces/${id}`);
  const other = useFetch(params.with && `/v1/traces/${encodeURIComponent(params.with)}`);
  const [chosen, choose] = useState();
  const trace = reply.data;
  const diagram = useMemo(() => trace && sequence(trace), [trace]);
  if (!trace) return html`<${Heading} title="Trace ${id}" /><${Card}><${Pending} of=${reply} /><//>`;
  const view = params.view === "waterfall" ? "waterfall" : "messages";
  const span = chosen ?? trace.spans[0];
  const rows = (view === "messages" ? diagram.messages : trace.spans).length;
  const notes = [
    ...trace.missing.map(({ node, why }) => `Missing${node ? ` from node ${node}` : ""}: ${why}.`),
    ...trace.clocks.map(({ node, corrected_us }) => `The clock of node ${node} was corrected by ${ms(corrected_us, 2)} ms.`),
    ...(rows > MAX_ROWS ? [`Only the first ${MAX_ROWS} of ${count(rows)} rows are shown. The downloads have all.`] : []),
  ];
  return html`
    <${Heading} title=${headline(trace)} lead=${html`<code>${trace.spans[0].name}</code> arrived at node ${trace.spans[0].to.node} at ${time(trace.started_ms)}. Read from top to bottom; the response waited for what is bold.`}>
      <${Choice} label="View" value=${view} options=${{ messages: "Messages", waterfall: "Waterfall" }} onChange=${(view) => change({ view })} />
    <//>
    <${Problem} problem=${other.problem} />
    ${trace.path.length > 0 && html`<${Account} traces=${[trace, other.data].filter(Boolean)} />`}
    <div class="split narrow">
      <${Card} title=${view === "messages" ? `${plural(rows, "message")} between ${plural(diagram.lanes.length, "party", "parties")}` : plural(rows, "span")} note="Times in ms"
        footer=${html`<${Legend} items=${[["fill-work", "working"], ["fill-wait", view === "messages" ? "waiting for the disk" : "waiting"]]} />${notes.map((note) => html`<p>${note}</p>`)}`}>
        <${view === "messages" ? Messages : Waterfall} ...${diagram} trace=${trace} chosen=${chosen} onChoose=${choose} />
      <//>
      <div class="stack">
        <${Span} span=${span} trace=${trace} />
        <${QueryOfTrace} trace=${trace} />
        <${Others} trace=${trace} />
        <${Card} title="Download"><div class="body row">
          ${Object.entries(DOWNLOADS).map(([format, [name, ending]]) => html`<button onClick=${() => download(`/v1/traces/${id}?format=${format}`, `trace-${id}.${ending}`)}>${name}</button>`)}
        </div><//>
      </div>
    </div>`;
}
