// Is everything served? If not: why, what is being done, and what can you do?
import { useEffect, useState } from "../vendor/hooks.js";
import { disksOf, findings, isSlow, storeFinding } from "../findings.js";
import { bytes, capital, count, most, ms, plural, ranked, rate, size, spaceName, sum } from "../format.js";
import { useHistory, useTopic } from "../live.js";
import { Bar, Card, Facts, Heading, Legend, Pending, Spark, Table, html } from "../parts.js";
import { link } from "../route.js";
import { Stage } from "./stage.js";

const SAMPLE_REGIONS = 6;
const MAX_STORES = 50;

function Finding({ finding, others }) {
  const [since, setSince] = useState(Date.now);
  useEffect(() => setSince(Date.now()), [finding.title]);
  const { title, why, effect, now, advice, node } = finding;
  return html`<${Card} kind="finding" title=${html`<span class="trouble">▲</span> ${title}`} note="seen since ${new Date(since).toLocaleTimeString("en-GB")}"
    footer=${others.length > 0 && `Also: ${others.slice(0, 5).map((it) => it.title).join(". ")}.`}>
    <div class="body stack">
      <${Facts} prose facts=${[["Why", capital(why)], ["Effect", effect], ["Now", now], ["You can", advice]]} />
      <div class="row">
        <a class="button" href="#/traces">See slow requests</a>
        <a class="button" href="#/actors">See the actors</a>
        <a class="button" href=${link("logs", { node })}>See the log</a>
      </div>
    </div>
  <//>`;
}

/** Explains Regions with the cluster's own first few. */
function Primer({ total }) {
  const topic = useTopic(`regions?limit=${SAMPLE_REGIONS + 1}`);
  const regions = topic.data?.items.filter(({ range }) => range.space !== "system").slice(0, SAMPLE_REGIONS);
  const stores = [...new Set(regions?.flatMap(({ peers }) => peers.map((peer) => peer.store)))].sort((a, b) => a - b).slice(0, 6);
  const x = (i) => `${16 + ((i + 0.5) * 84) / regions.length}%`;
  const y = (store) => 60 + 30 * stores.indexOf(store);
  return html`<${Card} title="Your keys live in Regions" note=${regions && total && `${regions.length} of ${count(total)}`}
    footer=${html`<${Legend} items=${[["fill-ink", "leader: serves the requests"], ["fill-empty", "follower: keeps a copy"]]} />`}>
    ${regions ? html`<div class="body stack tight">
      <p class="soft">A Region is a range of keys. Several Stores hold a replica of it, and a write succeeds once most of them have it on disk. Regions split as they grow.</p>
      <svg class="wide" height=${44 + 30 * stores.length} role="group" aria-label="The first Regions and their replicas">
        <text y="12">Region</text><text y="30">starts at</text>
        ${stores.map((store) => html`<text y=${y(store) + 4}>Store ${store}</text><line class="stroke faint" x1="16%" x2="100%" y1=${y(store)} y2=${y(store)} />`)}
        ${regions.map(({ id, range, peers, leader }, i) => html`<a href="#/region/${id}" aria-label="Region ${id}, led by Store ${leader?.store}">
          <text class="strong" x=${x(i)} y="12" text-anchor="middle">${id}</text>
          <text x=${x(i)} y="30" text-anchor="middle">${range.start == null ? `(${spaceName(range)})` : bytes(range.start, Math.floor((innerWidth < 1250 ? 32 : 44) / regions.length))}</text>
          ${peers.filter((peer) => stores.includes(peer.store)).map((peer) => html`<circle class=${peer.id === leader?.id ? "fill-ink" : "fill-empty"} cx=${x(i)} cy=${y(peer.store)} r="6" />`)}
        </a>`)}
      </svg>
    </div>` : html`<${Pending} of=${topic} />`}
  <//>`;
}

function Tile({ name, history, of, format, unit, usual, note, isBad }) {
  const values = history.map(of);
  return html`<div class="tile ${isBad && "trouble"}">
    <p class="soft">${name}</p>
    <p>${isBad && "▲ "}<b data-figure=${name}>${format(values.at(-1))}</b> <span class="soft">${unit}</span></p>
    <p class="soft small">${usual ? `usually ${format(usual)}` : note ?? "no earlier figure"}</p>
    <${Spark} values=${values} usual=${usual} />
  </div>`;
}

function Tiles({ history }) {
  const { traffic, items } = history.at(-1);
  const disks = disksOf(items);
  const [store, syncs] = ranked([...disks], ([, syncs]) => syncs.p50_us ?? 0)[0] ?? [];
  const median = ({ p50_us }) => (p50_us ? `median ${ms(p50_us)} ms` : "none just now");
  const tile = (name, of, format, unit, rest) => html`<${Tile} ...${{ name, history, of, format, unit, ...rest }} />`;
  return html`<${Card}><div class="tiles">
    ${tile("Reads", (it) => it.traffic.reads.per_second, rate, "/s", { note: median(traffic.reads) })}
    ${tile("Read time, p99", (it) => it.traffic.reads.p99_us, ms, "ms", { usual: traffic.reads.usual_p99_us })}
    ${tile("Writes", (it) => it.traffic.writes.per_second, rate, "/s", { note: median(traffic.writes) })}
    ${tile("Write time, p99", (it) => it.traffic.writes.p99_us, ms, "ms", { usual: traffic.writes.usual_p99_us })}
    ${tile("Failed requests", (it) => it.traffic.failures_per_second, rate, "/s", { note: "status 500 or above", isBad: traffic.failures_per_second > 0 })}
    ${tile("Sync, slowest disk", (it) => most([...disksOf(it.items).values()], (syncs) => syncs.p50_us) || null, ms, "ms", { usual: syncs?.usual_p50_us, isBad: isSlow(store, disks) })}
  </div><//>`;
}

function Stores({ topic, history }) {
  const past = history.map((nodes) => disksOf(nodes.items));
  const disks = past.at(-1) ?? new Map();
  const stores = topic.data?.items.filter((store) => store.state !== "removed").map((store) => ({ ...store, finding: storeFinding(store, disks) }));
  const rows = stores && ranked(stores, (store) => Boolean(store.finding));
  const slowest = most(past.flatMap((disks) => [...disks.values()]), (syncs) => syncs.p50_us);
  const leaders = most(stores ?? [], (store) => store.leaders);
  return html`<${Card} title="Stores" note=${stores?.length > MAX_STORES ? `${MAX_STORES} of ${count(stores.length)}, those in trouble first` : "Times are medians over 5 seconds"}>
    <${Table} source=${topic} rows=${rows} limit=${MAX_STORES} mark=${(store) => store.finding && "troubled"} columns=${[
      ["Store", (store) => html`<a href=${link("regions", { store: store.id })}>Store ${store.id}</a>`, "nowrap"],
      ["Node", (store) => html`${store.node} <span class="soft">${Object.values(store.labels).join(", ")}</span>`],
      ["State", (store) => (store.finding ? html`<b class="trouble">▲ ${store.finding.label}</b>` : capital(store.state))],
      ["Leaders", (store) => count(store.leaders), "number"],
      ["", (store) => html`<${Bar} value=${store.leaders} max=${leaders} />`],
      ["Replicas", (store) => count(store.regions), "number"],
      ["Data", (store) => size(store.schedule?.bytes), "number"],
      ["Free space", (store) => size(store.available_bytes), "number"],
      ["Syncs/s", (store) => rate(disks.get(store.id)?.per_second), "number"],
      ["Sync, ms", (store) => ms(disks.get(store.id)?.p50_us), "number"],
      ["", (store) => html`<${Spark} width="120" height="18" max=${slowest} values=${past.map((disks) => disks.get(store.id)?.p50_us)} />`],
    ]} />
  <//>`;
}

export function Overview() {
  const [nodes, stores, { data: cluster }] = [useTopic("nodes"), useTopic("stores"), useTopic("cluster")];
  const history = useHistory(nodes.data);
  const [finding, ...others] = findings(nodes, stores);
  const live = stores.data?.items.filter((store) => store.state !== "removed");
  const answering = nodes.data?.items.filter((node) => node.figures).length;
  const title = finding?.title ?? (live ? (live.length === 1 ? "The Store is up" : `All ${count(live.length)} Stores are up`) : "Overview");
  const lead = cluster && live && [
    `The cluster “${cluster.name}” has ${plural(cluster.nodes.length, "node")} and ${plural(cluster.regions, "Region")}.`,
    ` Their replicas hold ${size(sum(live, (store) => store.schedule?.bytes))}.`,
    answering < nodes.data?.total && ` Figures cover ${answering} of ${nodes.data.total} nodes.`,
  ];
  return html`
    <div aria-live="polite"><${Heading} title=${title} lead=${lead} /></div>
    <div class="split even">
      ${finding ? html`<${Finding} finding=${finding} others=${others} />` : html`<${Primer} total=${cluster?.regions} />`}
      <${Stage} wantsSlow=${Boolean(finding)} />
    </div>
    ${history.length ? html`<${Tiles} history=${history} />` : html`<${Card}><${Pending} of=${nodes} /><//>`}
    <${Stores} topic=${stores} history=${history} />`;
}
