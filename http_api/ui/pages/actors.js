// Who is working, who is waiting, and who has crashed?
import { useState } from "../vendor/hooks.js";
import { disksOf, recentCrashes, slowStores } from "../findings.js";
import { capital, count, most, ms, plural, ranked, rate, size, sum, time, words } from "../format.js";
import { useTopic } from "../live.js";
import { Action, Bar, Card, Choice, Facts, Field, Heading, Legend, Pending, Problem, Table, html } from "../parts.js";
import { change, changed, link, query } from "../route.js";

const ACTORS_PER_KIND = 96;
const TOP = 8;
/** A message should not wait this long on average. */
const LONG_WAIT_US = 10_000;
/** With few messages, one hiccup would exceed that. */
const STUCK_US = 500_000;
/** Kinds that get one row for all their actors. */
const GROUPS = { scheduler: "scheduler", peer_link: "link", txn_session: "open transaction", region_peer: "replica" };
const ORDERS = {
  wait: ["Waiting", "Where messages wait longest", (actor) => actor.recent.wait_us],
  busy: ["Working", "The busiest actors", (actor) => actor.recent.busy_percent],
  restarts: ["Restarts", "The actors that restarted most", (actor) => actor.restarts],
};
const ROLES = {
  region_peer: "One replica of a Region. It runs Raft with the others, and sleeps while the Region is idle.",
  log_writer: "Makes the Raft log of all replicas on its Store durable, many entries with one sync.",
  apply: "Writes committed entries to the storage engine.",
  txn_scheduler: "Orders the transaction commands on its Store, and lets them wait for locks.",
  store: "Supervises the replicas on one disk, and reports to PD.",
  peer_link: "Carries all messages to one other node.",
  pd: "Issues timestamps and knows where each Region is, on the node that leads PD.",
  scheduler: "Looks at the cluster and proposes operators to PD.",
  snapshot: "Copies whole Regions to other Stores.",
  split_check: "Measures Regions and proposes splits.",
  support: "Tells the Store's sleeping leaders whether they still lead.",
  health: "Compares the Store with its peers, and moves its leaders away if it is sick.",
  consistency: "Compares the checksums of replicas.",
};

const isOut = (actor) => ["quarantined", "backing_off"].includes(actor.state);
const isLate = ({ recent }) => recent.wait_us >= (recent.messages_per_second >= 5 ? LONG_WAIT_US : STUCK_US);
const actorsOf = (node) => node.figures?.kinds.flatMap((kind) => kind.actors.map((actor) => ({ ...actor, node: node.id }))) ?? [];
const actorLink = (node, id) => changed({ node, actor: id });
const fullName = (actor) => (actor.name.startsWith("store-") ? actor.name : `node-${actor.node}/${actor.name}`);

function Line({ label, href, work, isChild, isBad, isChosen }) {
  const { busy_percent, wait_us, messages_per_second } = work.recent;
  return html`<li class="${isChild && "child"} ${isBad ? "troubled" : isChosen && "chosen"}">
    ${href ? html`<a href=${href} class=${isBad && "trouble"}>${isBad && "▲ "}${label}</a>` : html`<span>${label}</span>`}
    <span class="number soft">${rate(messages_per_second)}</span>
    <span title="${busy_percent}% of a core"><${Bar} value=${Math.sqrt(busy_percent)} max="10" fill="work" width="64" /></span>
    <span class="number">${messages_per_second || wait_us ? ms(wait_us, 2) : html`<span class="soft">–</span>`}</span>
  </li>`;
}

function Squares({ node, kind }) {
  const region = (actor) => Number(actor.name.split("-").at(-1));
  const fill = (actor) => (isOut(actor) ? "trouble" : actor.state === "asleep" ? "empty" : isLate(actor) ? "wait" : actor.recent.messages_per_second > 5 ? "work" : "idle");
  return html`<div class="squares" role="group" aria-label="Replicas on node ${node}">
      ${kind.actors.toSorted((a, b) => region(a) - region(b)).map((actor) => html`<a key=${actor.id} href=${actorLink(node, actor.id)} tabindex=${isOut(actor) ? 0 : -1}
        title="${actor.name}: ${words(actor.state)}, ${rate(actor.recent.messages_per_second)} messages/s">
        <svg width="14" height="14" aria-hidden="true">
          <rect class="fill-${fill(actor)}" x=".5" y=".5" width="13" height="13" rx="2" />
          ${isOut(actor) && html`<path class="fill-panel" d="M7 3l4 8H3z" />`}
        </svg>
      </a>`)}
    </div>
    <p class="squares soft small">${count(kind.count - kind.asleep)} awake, ${count(kind.asleep)} asleep${kind.count > kind.actors.length && `; the ${kind.actors.length} most active are shown`}</p>`;
}

/** One node's supervision tree. A Store's actors are named after it, and indented below it. */
function Node({ node, disks, slow, chosen }) {
  if (!node.figures) return html`<div class="node"><ul><li><b>Node ${node.id}</b></li></ul><p class="squares trouble">✕ It does not respond: ${node.error}.</p></div>`;
  const kinds = new Map(node.figures.kinds.map((kind) => [kind.kind, kind]));
  const singles = actorsOf(node).filter((actor) => !GROUPS[actor.kind]).sort((a, b) => a.name.localeCompare(b.name));
  const single = (actor) => {
    const [, store, child] = actor.name.match(/^store-(\d+)\/(.*)/) ?? [];
    const waitsForDisk = actor.kind === "log_writer" && slow.includes(Number(store)) && disks.get(Number(store))?.p50_us;
    const label = waitsForDisk ? `${child}: ${ms(disks.get(Number(store)).p50_us)} ms a sync` : child ?? actor.name;
    return html`<${Line} label=${label} href=${actorLink(node.id, actor.id)} work=${actor} isChild=${child}
      isBad=${isOut(actor) || isLate(actor) || waitsForDisk} isChosen=${chosen === `${node.id}/${actor.id}`} />`;
  };
  const group = (name, isChild) => kinds.has(name) && html`<${Line} label=${plural(kinds.get(name).count, GROUPS[name])} work=${kinds.get(name)} isChild=${isChild} />`;
  const isInStore = (actor) => actor.name.startsWith("store-");
  return html`<div class="node">
    <ul>
      <li><b>Node ${node.id}</b><span class="number soft small">msg/s</span><span class="soft small">busy</span><span class="number soft small">wait, ms</span></li>
      ${singles.filter((actor) => !isInStore(actor)).map(single)}
      ${group("scheduler")}${group("peer_link")}${group("txn_session")}
      ${singles.filter(isInStore).map(single)}
      ${group("region_peer", true)}
    </ul>
    ${kinds.has("region_peer") && html`<${Squares} node=${node.id} kind=${kinds.get("region_peer")} />`}
  </div>`;
}

function Recording({ node, id }) {
  const [saved, setSaved] = useState();
  return html`<div class="row"><${Action} label="Save a recording" request=${{ method: "POST", path: `/v1/actors/${id}/recording?node=${node}` }} onDone=${setSaved} /></div>
    ${saved && html`<p role="status">To read it, run this on node ${node}: <code>troupe debug replay ${saved.file}</code></p>`}`;
}

function Detail({ node, id, hasFaults }) {
  const topic = useTopic(`actors/${id}?node=${node}`);
  const actor = topic.data;
  if (!actor) return html`<${Card} title="Actor"><${Pending} of=${topic} /><//>`;
  const region = actor.name.match(/region-(\d+)$/)?.[1];
  const inputs = actor.recording.map((line) => line.trim().split(/\s+/)).filter((parts) => parts[4] !== "flush").slice(-8).reverse();
  return html`<${Card} title=${fullName(actor)} note=${html`<span class=${isOut(actor) && "trouble"}>${words(actor.state)}</span>`}
    footer=${region && html`<a href="#/region/${region}">Open Region ${region}</a>`}>
    <div class="body stack tight">
      <${Problem} problem=${topic.problem} />
      ${ROLES[actor.kind] && html`<p>${ROLES[actor.kind]}</p>`}
      <${Facts} facts=${[
        ["In its mailbox", `${plural(actor.depth, "message")}, ${size(actor.bytes)}`],
        ["Handled", count(actor.handled)],
        ["Longest wait ever", `${ms(actor.max_wait_us)} ms`],
        ["Dropped, refused", `${count(actor.dropped)}, ${count(actor.refused)}`],
        ["Restarts", count(actor.restarts)],
      ]} />
      <${Recording} key="${node}/${id}" node=${node} id=${id} />
      ${hasFaults && html`<div><a class="button" href=${link("faults", { node, actor: actor.name })}>Break it…</a></div>`}
    </div>
    <${Table} rows=${inputs} empty="It has no recorded inputs." columns=${[
      ["Last inputs", (parts) => html`<code>${parts[4]}</code>`],
      ["Earlier by, ms", (parts) => ms((inputs[0][0] - parts[0]) * 1000, 2), "number"],
    ]} />
  <//>`;
}

function Crashes({ nodes }) {
  const crashes = nodes.flatMap((node) => node.figures?.crashes.map((crash) => ({ ...crash, node: node.id })) ?? []);
  return html`<${Card} title="Crashes">
    <${Table} rows=${ranked(crashes, (crash) => new Date(crash.at))} limit="10" empty="No actor has crashed since its node started." columns=${[
      ["Time", (crash) => time(crash.at), "nowrap"],
      ["Actor", (crash) => html`<a href=${actorLink(crash.node, crash.actor)}>${fullName(crash)}</a>`, "nowrap"],
      ["Action", (crash) => capital(crash.verdict)],
      ["Panic", (crash) => html`<code>${crash.panic}</code>`],
    ]} />
  <//>`;
}

function headline(actors, [slow], [crash]) {
  const out = actors.filter(isOut);
  const [late] = ranked(actors.filter(isLate), (actor) => actor.recent.wait_us);
  if (out.length) return out.length === 1 ? `${fullName(out[0])} is out of service` : `${out.length} actors are out of service`;
  if (crash) return `${fullName(crash)} crashed at ${time(crash.at)}`;
  if (slow) return `store-${slow}/log-writer is waiting for its disk`;
  return late ? `Messages wait ${ms(late.recent.wait_us)} ms for ${fullName(late)}` : "No actor keeps others waiting";
}

export function Actors({ params, hasFaults }) {
  const first = Number(params.first) || null;
  const topic = useTopic(`nodes${query({ actors: ACTORS_PER_KIND, first_node: first })}`);
  const slow = slowStores(useTopic("problems").data);
  if (!topic.data) return html`<${Heading} title="Actors" /><${Card}><${Pending} of=${topic} /><//>`;
  const { items: nodes, total } = topic.data;
  const [actors, disks, kinds] = [nodes.flatMap(actorsOf), disksOf(nodes), nodes.flatMap((node) => node.figures?.kinds ?? [])];
  const order = Object.hasOwn(ORDERS, params.order) ? params.order : "wait";
  const [, title, figure] = ORDERS[order];
  const rows = ranked(actors.filter((actor) => fullName(actor).includes(params.find ?? "")), (actor) => (isOut(actor) ? 1e15 : figure(actor)));
  const writer = actors.find((actor) => actor.kind === "log_writer");
  const [node, id] = Number(params.actor) ? [Number(params.node), Number(params.actor)] : [writer?.node, writer?.id];
  const [all, longest] = [sum(kinds, (kind) => kind.count), most(rows, (actor) => actor.recent.wait_us)];
  return html`
    <${Heading} title=${headline(actors, slow, recentCrashes(nodes))}
      lead="${plural(all, "actor")} on ${plural(nodes.length, "node")} handle ${count(sum(kinds, (kind) => kind.recent.messages_per_second))} messages a second. Each has a mailbox, and can crash and restart alone.">
      ${total > nodes.length && html`<a class="button" href=${changed({ first: null })}>First nodes</a><a class="button" href=${changed({ first: nodes.at(-1)?.id + 1 })}>Next nodes</a>`}
    <//>
    <${Card} footer=${html`<${Legend} items=${[["fill-work", "a replica at work"], ["fill-wait", "with a long queue"], ["fill-idle", "awake"], ["fill-empty", "asleep"], ["fill-trouble", "out of service"]]} />`}>
      <div class="nodes">${nodes.map((it) => html`<${Node} key=${it.id} node=${it} disks=${disks} slow=${slow} chosen="${node}/${id}" />`)}</div>
    <//>
    <div class="split">
      <div class="stack">
        <${Card} title=${title} note="Averages over 5 seconds; ${Math.min(TOP, rows.length)} of ${count(all)}">
          <div class="body row">
            <${Choice} label="Order" value=${order} options=${Object.fromEntries(Object.entries(ORDERS).map(([key, [name]]) => [key, name]))} onChange=${(order) => change({ order })} />
            <${Field} label="Filter by name" value=${params.find} onEnter=${(find) => change({ find })} />
          </div>
          <${Table} key=${order + params.find} rows=${rows} limit=${TOP} steadyBy=${fullName} empty="No active actor has such a name."
            mark=${(actor) => (isOut(actor) || isLate(actor)) && "troubled"} columns=${[
            ["Actor", (actor) => html`<a href=${actorLink(actor.node, actor.id)}>${fullName(actor)}</a>${isOut(actor) && html` <b class="trouble">▲ ${words(actor.state)}</b>`}`],
            ["Wait, ms", (actor) => ms(actor.recent.wait_us, 2), "number"],
            ["", (actor) => html`<${Bar} value=${actor.recent.wait_us} max=${Math.max(longest, 1000)} fill="wait" />`],
            ["Queue", (actor) => count(actor.depth), "number"],
            ["Busy, %", (actor) => actor.recent.busy_percent.toFixed(1), "number"],
            ["Messages/s", (actor) => rate(actor.recent.messages_per_second), "number"],
            ["Last message", (actor) => html`<code>${actor.last_message}</code>`, "nowrap"],
            ["Restarts", (actor) => count(actor.restarts), "number"],
          ]} />
        <//>
        <${Crashes} nodes=${nodes} />
      </div>
      ${Number.isSafeInteger(id) && id > 0 && Number.isSafeInteger(node) && html`<${Detail} node=${node} id=${id} hasFaults=${hasFaults} />`}
    </div>`;
}
