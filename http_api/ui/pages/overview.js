// Is everything served? If not: why, what is being done, and what can you do?
import { deadStores, disksOf, slowStores, withDead } from "../findings.js";
import { capital, count, keyName, most, ms, plural, ranked, rate, size, spaceName, sum } from "../format.js";
import { useTopic } from "../live.js";
import { Bar, Card, Heading, Legend, Pending, Problem, Table, html } from "../parts.js";
import { link } from "../route.js";
import { History, SyncChart } from "./history.js";
import { Problems } from "./problems.js";
import { Stage } from "./stage.js";

const SAMPLE_REGIONS = 6;
const MAX_STORES = 50;
/** The state of a Store that has this kind of problem. */
const STATES = {
  disk_full: "Disk full", disk_stalled: "Stalled", replicas_halted: "Replicas halted", slow_disk: "Slow disk", low_space: "Low on space",
  store_down: "Does not respond", replicas_behind: "Behind", sick_store: "Sick",
};

/** Explains Regions with the cluster's own first few. */
function Primer({ total, dead }) {
  const topic = useTopic(`regions?limit=${SAMPLE_REGIONS + 1}`);
  const regions = topic.data?.items.filter(({ range }) => range.space !== "system").slice(0, SAMPLE_REGIONS).map((region) => withDead(region, dead));
  const stores = [...new Set(regions?.flatMap(({ peers }) => peers.map((peer) => peer.store)))].sort((a, b) => a - b).slice(0, 6);
  const x = (i) => `${16 + ((i + 0.5) * 84) / regions.length}%`;
  const y = (store) => 60 + 30 * stores.indexOf(store);
  const replica = ({ leader, down, pending }, { id, store }, i) => (down.includes(id) || pending.includes(id)
    ? html`<text class="mark" x=${x(i)} y=${y(store) + 5} text-anchor="middle">${down.includes(id) ? "✕" : "▲"}</text>`
    : html`<circle class=${id === leader?.id ? "fill-ink" : "fill-empty"} cx=${x(i)} cy=${y(store)} r="6" />`);
  const isTroubled = regions?.some(({ down, pending }) => down.length + pending.length > 0);
  return html`<${Card} title="Your keys live in Regions" note=${regions && total && `${regions.length} of ${count(total)}`}
    footer=${html`<${Legend} items=${[["fill-ink", "leader: serves the requests"], ["fill-empty", "follower: keeps a copy"]]} />
      ${isTroubled && html`<p class="trouble">✕ is down, and ▲ is behind its leader.</p>`}`}>
    ${regions ? html`<div class="body stack tight">
      <p class="soft">A Region is a range of keys. Several Stores hold a replica of it, and a write succeeds once most of them have it on disk. Regions split as they grow.</p>
      <svg class="wide" height=${44 + 30 * stores.length} role="group" aria-label="The first Regions and their replicas">
        <text y="12">Region</text><text y="30">starts at</text>
        ${stores.map((store) => html`<text y=${y(store) + 4}>Store ${store}</text><line class="stroke faint" x1="16%" x2="100%" y1=${y(store)} y2=${y(store)} />`)}
        ${regions.map(({ id, range, peers, leader }, i) => html`<a href="#/region/${id}" aria-label="Region ${id}, ${leader ? `led by Store ${leader.store}` : "without a leader"}">
          <text class="strong" x=${x(i)} y="12" text-anchor="middle">${id}</text>
          <text x=${x(i)} y="30" text-anchor="middle">${range.start == null ? `(${spaceName(range)})` : keyName(range.start, Math.floor((innerWidth < 700 ? 24 : innerWidth < 1250 ? 32 : 44) / regions.length))}</text>
          ${peers.filter((peer) => stores.includes(peer.store)).map((peer) => replica(regions[i], peer, i))}
        </a>`)}
      </svg>
    </div>` : html`<${Pending} of=${topic} />`}
  <//>`;
}

function Stores({ topic, nodes, problems, dead }) {
  const disks = disksOf(nodes.data?.items ?? []);
  const stores = topic.data?.items.filter((store) => store.state !== "removed").map((store) => ({ ...store, finding: dead.has(store.id) ? { kind: "store_down" } : problems?.items.find((it) => it.store === store.id) }));
  const rows = stores && ranked(stores, (store) => Boolean(store.finding));
  const leaders = most(stores ?? [], (store) => store.leaders);
  return html`<${Card} title="Stores" note=${stores?.length > MAX_STORES ? `${MAX_STORES} of ${count(stores.length)}, those in trouble first` : "Times are medians over 5 seconds"}>
    <${Table} source=${topic} rows=${rows} limit=${MAX_STORES} mark=${(store) => store.finding && "troubled"} columns=${[
      ["Store", (store) => html`<a href=${link("regions", { store: store.id })}>Store ${store.id}</a>`, "nowrap"],
      ["Node", (store) => html`${store.node} <span class="soft">${Object.values(store.labels).join(", ")}</span>`],
      ["State", (store) => (store.finding ? html`<b class="trouble">▲ ${STATES[store.finding.kind] ?? capital(store.state)}</b>` : capital(store.state)), "nowrap"],
      ["Leaders", (store) => (dead.has(store.id) ? "–" : count(store.leaders)), "number"],
      ["", (store) => !dead.has(store.id) && html`<${Bar} value=${store.leaders} max=${leaders} />`],
      ["Replicas", (store) => count(store.regions), "number"],
      ["Data", (store) => size(store.schedule?.bytes), "number"],
      ["Free space", (store) => size(store.available_bytes), "number"],
      ["Syncs/s", (store) => rate(disks.get(store.id)?.per_second), "number"],
      ["Sync, ms", (store) => ms(disks.get(store.id)?.p50_us), "number"],
      ["", (store) => html`<${SyncChart} store=${store.id} />`],
    ]} />
  <//>`;
}

export function Overview() {
  const [survey, nodes, stores, { data: cluster }] = [useTopic("problems"), useTopic("nodes"), useTopic("stores"), useTopic("cluster")];
  const problems = survey.data;
  const dead = deadStores(stores.data, problems);
  const live = stores.data?.items.filter((store) => store.state !== "removed");
  const answering = nodes.data?.items.filter((node) => node.figures).length;
  const areUp = problems && live?.every((store) => store.alive);
  const title = problems?.items[0]?.title ?? (areUp ? (live.length === 1 ? "The Store is up" : `All ${count(live.length)} Stores are up`) : "Overview");
  const lead = cluster && live && [
    `The cluster “${cluster.name}” has ${plural(cluster.nodes.length, "node")} and ${plural(cluster.regions, "Region")}.`,
    ` Their replicas hold ${size(sum(live, (store) => store.schedule?.bytes))}.`,
    answering < nodes.data?.total && ` Figures cover ${answering} of ${nodes.data.total} nodes.`,
  ];
  return html`
    <div aria-live="polite"><${Heading} title=${title} lead=${lead} /></div>
    <${Problem} problem=${survey.problem} />
    ${problems && html`<${Problems} ...${problems} />`}
    <div class="split even">
      <${Primer} total=${cluster?.regions} dead=${dead} />
      <${Stage} wantsSlow=${problems?.items.length > 0} />
    </div>
    <${History} nodes=${nodes} slowStores=${slowStores(problems)} />
    <${Stores} topic=${stores} nodes=${nodes} problems=${problems} dead=${dead} />`;
}
