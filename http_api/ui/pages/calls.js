// Why was this SQL statement slow? Shows the calls of one TiDB or TiKV transaction.
import { useState } from "../vendor/hooks.js";
import { cause, duration, keyName, most, ms, plural, ranked, sum, time, words } from "../format.js";
import { useFetch } from "../live.js";
import { Card, Field, Heading, Legend, Pending, Table, html, percent, regionLink } from "../parts.js";
import { startTs } from "../route.js";

const ROW = 22;
/** TiDB gives this timestamp to every statement that reads one row outside a transaction. */
const LATEST = "18446744073709551615";

const txnLink = (ts) => html`<a href="#/calls/${ts}"><code>${ts}</code></a>`;
const key = (it) => html`<code>${keyName(it)}</code>`;
const endUs = ({ request }) => new Date(request.at).getTime() * 1000;
const beginUs = (call) => endUs(call) - call.request.took_us;
const method = ({ request }) => (request.trace ? html`<a href="#/trace/${request.trace}">${request.operation}</a>` : request.operation);
const silence = (data) => data?.silent.length > 0 && `No response from node ${data.silent.join(", ")}`;

function obstacle({ lock, request: { delay } }) {
  if (!lock) return delay ? cause(delay) : html`<span class="soft">–</span>`;
  return html`${lock.key ? html`the lock on ${key(lock.key)}` : "a lock"}, held by ${txnLink(lock.holder)}
    ${lock.primary && html`<div class="soft">whose primary is ${key(lock.primary)}</div>`}`;
}

const COLUMNS = [
  ["Call", method],
  ["Node", (it) => it.request.node, "number"],
  ["Region", (it) => regionLink(it.region), "number"],
  ["Outcome", (it) => (it.request.status >= 500 ? html`<b class="trouble">✕ ${words(it.outcome)}</b>` : words(it.outcome)), "nowrap"],
  ["Took, ms", (it) => ms(it.request.took_us), "number"],
  ["Held up by", obstacle],
];
const BEGAN = ["Began", (it) => time(beginUs(it) / 1000), "nowrap"];
const TRANSACTION = ["Transaction", (it) => txnLink(it.start_ts), "nowrap"];

/** The entrance on the page of traces. It loads again whenever `version` changes. */
export function SlowTransactions({ version }) {
  const recent = useFetch("/v1/requests/txn?limit=8", version);
  const [isBad, setBad] = useState(false);
  const find = (text) => (startTs(text) ? (location.hash = `#/calls/${startTs(text)}`) : setBad(Boolean(text)));
  return html`<${Card} title="Transactions of TiDB and other TiKV clients" note=${silence(recent.data)}>
    <div class="body row">
      <${Field} label="Start timestamp" onEnter=${find} />
      ${isBad
        ? html`<span class="trouble" role="alert">✕ A start timestamp has about 18 digits.</span>`
        : html`<span class="soft">Paste <code>Txn_start_ts</code> from TiDB's slow log, and press Enter.</span>`}
    </div>
    ${recent.data?.items.length > 0 && html`<${Table} rows=${recent.data.items.toReversed()} columns=${[BEGAN, TRANSACTION, ...COLUMNS]} />`}
  <//>`;
}

/** One row for each call, on a common axis of time. The gaps were spent in the client, or in fast calls. */
function Timeline({ calls, own }) {
  const first = Math.min(...calls.map(beginUs));
  const length = Math.max(most(calls, endUs) - first, 1000);
  const bar = (fill, from, us) => html`<rect class="fill-${fill}" x=${percent(from - first, length)} y="5" width=${percent(Math.max(us, length / 300), length)} height="12" />`;
  return html`<div class="body"><svg class="wide" height=${ROW * (calls.length + 1)} role="img" aria-label="The calls over time. The tables below list them.">
    <svg x="30%" width="69%" overflow="visible">
      ${[0, 1, 2, 3, 4].map((n) => html`<line class="stroke faint" x1="${25 * n}%" x2="${25 * n}%" y1="16" y2="100%" />
        <text x="${25 * n}%" y="12" text-anchor=${n ? "end" : "start"}>${n ? `+${duration((length * n) / 4000)}` : time(first / 1000)}</text>`)}
    </svg>
    ${calls.map((call, row) => {
      const [{ lock, request }, began, isOwn] = [call, beginUs(call), call.start_ts === own];
      const onDisk = request.delay?.activity === "disk" && request.delay.took_us;
      return html`<svg y=${ROW * (row + 1)} height=${ROW}>
        <text class=${isOwn && "strong"} y="15">${request.operation} on node ${request.node}${isOwn ? "" : `, of …${call.start_ts.slice(-8)}`}</text>
        <svg x="30%" width="69%" overflow="visible">
          ${bar(isOwn ? "work" : "idle", began, request.took_us)}
          ${onDisk && bar("wait", endUs(call) - onDisk, onDisk)}
          ${lock && bar("wait", began + lock.after_us, lock.waited_us)}
        </svg>
      </svg>`;
    })}
  </svg></div>`;
}

/** Returns the calls that met the locks of the transaction that has cost the most time. */
function worstBlocker(calls) {
  const byHolder = Map.groupBy(calls.filter((it) => it.lock), (it) => it.lock.holder);
  return ranked([...byHolder.values()], (met) => sum(met, (it) => it.lock.waited_us + 1))[0] ?? [];
}

function headline({ items, blocked }) {
  const [met, [slowest]] = [worstBlocker(items), ranked(items, (it) => it.request.took_us)];
  const waited = sum(met, (it) => it.lock.waited_us);
  const name = met[0]?.lock.key ? `the lock on ${keyName(met[0].lock.key)}` : "a lock";
  if (waited && waited >= slowest.request.took_us / 2) return `This transaction waited ${duration(waited / 1000)} for ${name}`;
  if (slowest?.request.delay) return `This transaction spent ${duration(slowest.request.delay.took_us / 1000)} on ${cause(slowest.request.delay)}`;
  if (met.length) return `This transaction met ${name}`;
  if (blocked.length) return `This transaction held up ${plural(new Set(blocked.map((it) => it.start_ts)).size, "other")}`;
  return slowest ? `The slowest call of this transaction took ${duration(slowest.request.took_us / 1000)}` : "No node remembers a slow call of this transaction";
}

export function Calls({ id }) {
  const [version, setVersion] = useState(0);
  const reply = useFetch(`/v1/requests/txn/${id}`, version);
  const holder = reply.data && worstBlocker(reply.data.items)[0]?.lock.holder;
  const ofHolder = useFetch(holder && `/v1/requests/txn/${holder}?limit=20`, version);
  if (!reply.data) return html`<${Heading} title="Transaction ${id}" /><${Card}><${Pending} of=${reply} /><//>`;
  const { items, blocked } = reply.data;
  const inOrder = (calls) => ranked(calls, (it) => -beginUs(it));
  // The holder's calls explain this transaction's wait only while it lasted.
  const during = ofHolder.data?.items.filter((it) => endUs(it) >= Math.min(...items.map(beginUs)) && beginUs(it) <= most(items, endUs)) ?? [];
  const all = inOrder([...items, ...blocked, ...during.filter((it) => it.lock?.holder !== id)]);
  const lead = id === LATEST ? "All statements that read a single row outside a transaction share this timestamp." : html`Its start timestamp is <code>${id}</code>.`;
  return html`
    <${Heading} title=${headline(reply.data)} lead=${html`${lead}${holder && html` It was held up by ${txnLink(holder)}.`}`}>
      <button onClick=${() => setVersion(version + 1)}>Refresh</button>
    <//>
    ${all.length > 0 && html`<${Card} title="Calls over time" note="Gaps are spent in the client, or in fast calls"
      footer=${html`<${Legend} items=${[["fill-work", "a call of this transaction"], ["fill-idle", "of another"], ["fill-wait", "waiting for a lock or the disk"]]} />`}>
      <${Timeline} calls=${all} own=${id} />
    <//>`}
    <${Card} title="Its calls" note=${silence(reply.data)}>
      <${Table} rows=${inOrder(items)} columns=${[BEGAN, ...COLUMNS]}
        empty=${html`Nodes keep the latest calls that met a lock or took longer than <a href="#/settings?find=slow-request">http.slow-request</a>. A call appears once it has ended.`} />
    <//>
    ${blocked.length > 0 && html`<${Card} title="Held up by its locks"><${Table} rows=${inOrder(blocked)} columns=${[BEGAN, TRANSACTION, ...COLUMNS]} /><//>`}`;
}

/** Links the start timestamp in the description of a span. */
export function withTxnLink(about) {
  const [, before, ts] = about?.match(/^(.*transaction )(\d+)$/) ?? [];
  return ts ? html`${before}${txnLink(ts)}` : about;
}
