// Which transactions are open, what do they lock, and who waits for whom?
import { useState } from "../vendor/hooks.js";
import { bytes, count, duration, plural, ranked, time } from "../format.js";
import { useFetch, useTopic } from "../live.js";
import { Card, Field, Heading, Table, html } from "../parts.js";
import { query } from "../route.js";

const SHOWN = 25;

/** A transaction is known by its start timestamp, whose last digits tell recent ones apart. */
const txn = (ts) => html`<code title=${ts}>…${ts.slice(-8)}</code>`;
const key = (it) => html`<code>${bytes(it.key, 40)}</code>`;

/** Listing locks visits every Region in the range, so it happens only on request. */
function Locks() {
  const [search, setSearch] = useState();
  const locks = useFetch(search && `/v1/locks${query({ prefix: search.prefix, limit: SHOWN })}`, search);
  return html`<${Card} title="Locks" footer=${locks.data?.next_cursor && "There may be more. A longer prefix narrows the search."}>
    <div class="body row">
      <${Field} label="Key prefix" value=${search?.prefix} onEnter=${(prefix) => setSearch({ prefix })} />
      <button onClick=${(event) => setSearch({ prefix: event.target.previousSibling.value })}>List locks</button>
    </div>
    ${search && html`<${Table} source=${locks} rows=${locks.data?.items} empty="No key is locked." columns=${[
      ["Key", key],
      ["Transaction", (it) => txn(it.start_ts)],
      ["Kind", (it) => it.kind],
      ["Age", (it) => duration(it.age_ms), "number"],
      ["Expires in", (it) => (it.expired ? "expired" : duration(it.ttl_ms)), "number"],
    ]} />`}
  <//>`;
}

export function Transactions() {
  const [open, graph, { data: cluster }] = [useTopic("txns"), useTopic("deadlocks"), useTopic("cluster")];
  const waits = graph.data && ranked(graph.data.waits, (it) => it.waited_ms);
  const others = cluster?.nodes.filter((node) => node.id !== open.data?.node).slice(0, 10) ?? [];
  return html`
    <${Heading} title=${!waits ? "Transactions" : waits.length ? `${plural(waits.length, "transaction is", "transactions are")} waiting for a lock` : "No transaction is waiting for a lock"}
      lead=${waits?.length ? `The longest wait is ${duration(waits[0].waited_ms)}, for ${bytes(waits[0].key)}.` : "A pessimistic transaction waits for locks. If several wait in a circle, one is rolled back."} />
    <div class="split halves">
      <${Card} title="Who waits for whom">
        <${Table} source=${graph} rows=${waits} limit=${SHOWN} empty="Nobody is waiting." columns=${[
          ["Waiting", (it) => txn(it.waiter)],
          ["For", (it) => txn(it.holder)],
          ["Key", key],
          ["Store", (it) => it.store, "number"],
          ["So far", (it) => duration(it.waited_ms), "number"],
        ]} />
      <//>
      <${Card} title="Recent deadlocks">
        <${Table} source=${graph} rows=${graph.data?.recent.toReversed()} limit="8" empty="There has been none." columns=${[
          ["Time", (it) => time(it.at_ms), "nowrap"],
          ["Rolled back", (it) => txn(it.victim)],
          ["Cycle", (it) => it.cycle.map((edge) => html`<div>${txn(edge.waiter)} waited for ${txn(edge.holder)} at ${key(edge)}</div>`)],
        ]} />
      <//>
    </div>
    <${Card} title=${open.data ? `Open on node ${open.data.node}` : "Open transactions"} note=${open.data?.items.length > SHOWN && `The oldest ${SHOWN} of ${count(open.data.items.length)}`}
      footer=${others.length > 0 && html`<div class="row">Other nodes list their own:${others.map((node) => html`<a href="//${node.http}/ui/#/transactions">node ${node.id}</a>`)}</div>`}>
      <${Table} source=${open} rows=${open.data && ranked(open.data.items, (it) => -it.began_at_ms)} limit=${SHOWN} empty="No interactive transaction is open here." columns=${[
        ["Transaction", (it) => txn(it.start_ts)],
        ["Id", (it) => html`<code>${it.txn}</code>`],
        ["State", (it) => it.state],
        ["Mode", (it) => `${it.mode}, ${it.isolation}`],
        ["Began", (it) => time(it.began_at_ms)],
        ["Keys", (it) => count(it.keys), "number"],
      ]} />
    <//>
    <${Locks} />`;
}
