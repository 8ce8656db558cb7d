// Which transactions are open, what do they lock, and who waits for whom?
import { useState } from "../vendor/hooks.js";
import { count, duration, keyName, plural, ranked, rate, time } from "../format.js";
import { useFetch, useTopic } from "../live.js";
import { Card, Facts, Field, Heading, Pending, Table, html } from "../parts.js";
import { query } from "../route.js";

const SHOWN = 25;

/** A transaction is known by its start timestamp, whose last digits tell recent ones apart. */
const txn = (ts) => html`<a href="#/calls/${ts}"><code title=${ts}>…${ts.slice(-8)}</code></a>`;
const key = (it) => html`<code>${keyName(it.key, 40)}</code>`;

/** The time in a timestamp. */
const timeOf = (ts) => (ts === "0" ? "not set yet" : time(Number(BigInt(ts) >> 18n)));

function OldLocks({ topic, chosen, waits }) {
  const rows = topic.data && ranked(topic.data.items, ({ lock }) => lock.start_ts === chosen);
  return html`<${Card} title="Locks older than 30 seconds" note=${rows?.length > SHOWN && `${SHOWN} of ${count(rows.length)} transactions`}
    footer=${topic.data?.silent.length > 0 && `These Stores did not respond: ${topic.data.silent.join(", ")}.`}>
    <${Table} source=${topic} rows=${rows} limit=${SHOWN} empty="There are none." mark=${({ lock }) => lock.start_ts === chosen && "troubled"} columns=${[
      ["Transaction", ({ lock }) => html`<a href="#/calls/${lock.start_ts}"><code>${lock.start_ts}</code></a>`, "nowrap"],
      ["Holder", (it) => (it.txn ? html`<code>${it.txn}</code>` : "probably a TiKV client")],
      ["Key", (it) => html`${key(it.lock)}${it.keyspace > 0 && html` <span class="soft">in keyspace ${it.keyspace}</span>`}`],
      ["Kind", ({ lock }) => lock.kind],
      ["Locks found", (it) => count(it.locks), "number"],
      ["Waiting", ({ lock }) => count(waits?.filter((wait) => wait.holder === lock.start_ts).length), "number"],
      ["Age", ({ lock }) => duration(lock.age_ms), "number"],
      ["Expires in", ({ lock }) => (lock.expired ? "expired" : duration(lock.ttl_ms)), "number"],
    ]} />
  <//>`;
}

/** Shows nothing unless requests wait or conflict on some key. */
export function ContendedKeys() {
  const topic = useTopic("contention");
  const rows = topic.data?.items.filter((it) => it.waiting + it.conflicts_per_second > 0);
  return rows?.length > 0 && html`<${Card} title="Contended keys" note="Means of the last 5 to 10 seconds"
    footer="Requests for one key are served one at a time, oldest first. Spread the writes over several keys to shorten the line.">
    <${Table} source=${topic} rows=${rows} mark=${(it) => it.waiting >= 1 && "troubled"} columns=${[
      ["Contended key", (it) => (it.key == null ? html`<span class="soft">a key that you may not read</span>` : html`${key(it)}${it.keyspace > 0 && html` <span class="soft">in keyspace ${it.keyspace}</span>`}`)],
      ["Store", (it) => it.store, "number"],
      ["Requests waiting", (it) => rate(it.waiting), "number"],
      ["Conflicts/s", (it) => rate(it.conflicts_per_second), "number"],
      ["Last holder", (it) => txn(it.holder), "number"],
    ]} />
  <//>`;
}

function GarbageCollection() {
  const gc = useFetch("/v1/gc");
  if (!gc.data) return html`<${Card} title="Garbage collection"><${Pending} of=${gc} /><//>`;
  const { gc_safe_point, barriers, round } = gc.data;
  return html`<${Card} title="Garbage collection" note="When this page was opened">
    <div class="body"><${Facts} prose facts=${[
      ["Safe point", timeOf(gc_safe_point)],
      ["Round", round ? `${round.phase}, begun at ${time(round.began_at_ms)}` : "none yet"],
      ["Last error", round?.last_error && html`<code>${round.last_error}</code>`],
    ]} /></div>
    <${Table} rows=${ranked(barriers, (it) => -it.at)} limit=${SHOWN} empty="No barrier holds it back." columns=${[
      ["Barrier", (it) => html`<code>${it.service}</code>`],
      ["Keeps versions from", (it) => timeOf(it.at), "nowrap"],
      ["Expires", (it) => (it.expires_at_ms ? time(it.expires_at_ms) : "never"), "nowrap"],
    ]} />
  <//>`;
}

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

export function Transactions({ params }) {
  const [open, graph, { data: cluster }] = [useTopic("txns"), useTopic("deadlocks"), useTopic("cluster")];
  const waits = graph.data && ranked(graph.data.waits, (it) => it.waited_ms);
  const old = useTopic("old-locks");
  const held = old.data?.items.find(({ lock }) => lock.start_ts === params.txn)?.lock;
  const busiest = useTopic("contention").data?.items.find((it) => it.waiting >= 1);
  const [title, lead] = held ? [`Transaction ${held.start_ts} holds a lock on ${keyName(held.key)}`, `It began ${duration(held.age_ms)} ago.`]
    : busiest ? [`Requests are waiting in line for ${busiest.key == null ? "a key that you may not read" : keyName(busiest.key)}`, `On average, ${rate(busiest.waiting)} were waiting on Store ${busiest.store}.`]
    : waits?.length ? [`${plural(waits.length, "transaction is", "transactions are")} waiting for a lock`, `The longest wait is ${duration(waits[0].waited_ms)}, for ${keyName(waits[0].key)}.`]
    : [waits ? "No transaction is waiting for a lock" : "Transactions", "A pessimistic transaction waits for locks. If several wait in a circle, one is rolled back."];
  const others = cluster?.nodes.filter((node) => node.id !== open.data?.node).slice(0, 10) ?? [];
  return html`
    <${Heading} title=${title} lead=${lead} />
    ${params.show === "gc" && html`<${GarbageCollection} />`}
    ${(params.txn || old.data?.items.length > 0) && html`<${OldLocks} topic=${old} chosen=${params.txn} waits=${waits} />`}
    <${ContendedKeys} />
    <div class="split halves">
      <${Card} title="Who waits for whom">
        <${Table} source=${graph} rows=${waits} limit=${SHOWN} empty="Nobody is waiting for a lock." columns=${[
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
    <${Locks} />
    ${params.show !== "gc" && html`<${GarbageCollection} />`}`;
}
