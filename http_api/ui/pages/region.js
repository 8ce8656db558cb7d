// The list of Regions, and one Region: do its replicas agree, and who holds it up?
import { deadStores, withDead } from "../findings.js";
import { capital, count, keyName, most, plural, range, size, spaceName, words } from "../format.js";
import { useFetch, useTopic } from "../live.js";
import { Action, Card, Choice, Facts, Field, Heading, Legend, Pending, Problem, Table, html, isNarrow, percent, regionLink } from "../parts.js";
import { change, changed, link, query } from "../route.js";
import { History } from "./keyspace.js";
import { Operators } from "./placement.js";

const PAGE = 50;
const CELLS = 60;
/** Replicas answer at slightly different times, so small differences mean nothing. */
const FAR_BEHIND = 500;

const isTroubled = (region) => region.down.length > 0 || region.pending.length > 0;

export function Regions({ params: { start, kenc, store, cursor, space, keyspace } }) {
  space = space === "raw" ? "raw" : "kv";
  const list = `regions${query({ limit: PAGE, space, keyspace, start, kenc, store, cursor })}`;
  // Filtering by Store makes PD list thousands of Regions, which should not be repeated.
  const [live, filtered] = [useTopic(!store && list), useFetch(store && `/v1/${list}`)];
  const topic = store ? filtered : live;
  const { data: cluster } = useTopic("cluster");
  const dead = deadStores(useTopic("stores").data, useTopic("problems").data);
  const next = topic.data?.next_cursor;
  return html`
    <${Heading} title=${store ? `Regions with a replica on Store ${store}` : cluster ? `The keys are divided into ${plural(cluster.regions, "Region")}` : "Regions"} lead="They are listed in key order.">
      ${start && html`<${Choice} label="Space" options=${{ kv: "kv", raw: "raw" }} value=${space} onChange=${(space) => change({ space, cursor: null })} />`}
      <${Field} label="Start at a key" value=${start} onEnter=${(start) => change({ start, kenc: null, cursor: null })} />
    <//>
    <${Card} footer=${(next || cursor) && html`<div class="row">${cursor && html`<a href=${changed({ cursor: null })}>First page</a>`}${next && html`<a href=${changed({ cursor: next })}>Next page</a>`}</div>`}>
      <${Table} source=${topic} rows=${topic.data?.items.map((region) => withDead(region, dead))} empty="No Region on this page matches." mark=${(it) => isTroubled(it) && "troubled"} columns=${[
        ["Region", (it) => regionLink(it.id)],
        ["Space", (it) => spaceName(it.range)],
        ["Starts at", (it) => (it.range.start == null ? html`<span class="soft">the first key</span>` : html`<code>${keyName(it.range.start, 40)}</code>`)],
        ["Leader", (it) => (it.leader ? `Store ${it.leader.store}` : "–")],
        ["Replicas on", (it) => html`${it.peers.map((peer) => peer.store).sort((a, b) => a - b).join(", ")}${isTroubled(it) && html` <b class="trouble">▲ ${it.down.length ? `${it.down.length} down` : `${it.pending.length} behind`}</b>`}`],
        ["Size", (it) => size(it.approximate_bytes), "number"],
        ["Keys", (it) => count(it.approximate_keys), "number"],
        ["Reads/s", (it) => count(it.load.reads_per_second), "number"],
        ["Writes/s", (it) => count(it.load.writes_per_second), "number"],
      ]} />
    <//>`;
}

/** The end of each replica's log. A cell stands for several entries if the replicas are far apart. */
function Ruler({ replicas }) {
  const known = replicas.filter((it) => !it.error);
  const last = most(known, (it) => Number(it.last_index));
  const each = Math.max(1, Math.ceil(most(known, (it) => last - it.applied) / (CELLS - 10)));
  const indexes = Array.from({ length: CELLS }, (_, i) => last - (CELLS - 1 - i) * each).filter((index) => index > 0);
  const fill = (it, index) => (index <= it.applied ? "work" : index <= it.committed ? "stored" : index <= it.last_index ? "wait" : "empty");
  return html`<${Card} title="The end of the Raft log, at each replica" note="Newest to the right${each > 1 ? `; a cell is ${count(each)} entries` : ""}"
    footer=${html`<${Legend} items=${[["fill-work", "applied"], ["fill-stored", "committed"], ["fill-wait", "waiting to be committed"], ["fill-empty", "not yet received"]]} />`}>
    <div class="body"><svg class="wide" height=${38 * replicas.length} role="img" aria-label="Log positions, as in the table of replicas">
      ${replicas.map((it, row) => html`<svg y=${38 * row} height="38" overflow="visible">
        <text class="strong" y="14">Store ${it.store}</text><text y="29">${it.role}</text>
        <svg x=${isNarrow() ? "19%" : "10%"} width=${isNarrow() ? "58%" : "79%"} overflow="visible">
          ${it.error ? html`<text y="21">✕ does not respond</text>` : indexes.map((index, i) => html`<rect class="fill-${fill(it, index)}" x=${percent(i, indexes.length)} y="7" width=${percent(0.8, indexes.length)} height="20" rx="1" />`)}
        </svg>
        ${!it.error && html`<text x="100%" y="21" text-anchor="end">${last - it.applied ? `${count(last - it.applied)} behind` : "up to date"}</text>`}
      </svg>`)}
    </svg></div>
  <//>`;
}

function verdict(region, replicas) {
  const silent = replicas.filter((it) => it.error);
  const committed = most(replicas, (it) => it.committed && Number(it.committed));
  const behind = replicas.find((it) => committed - it.applied > FAR_BEHIND);
  if (silent.length) return silent.length === 1 ? `the replica on Store ${silent[0].store} does not respond` : `${silent.length} replicas do not respond`;
  if (!region.leader) return "it has no known leader";
  const pending = region.peers.find((peer) => region.pending.includes(peer.id));
  if (pending && !behind) return `Store ${pending.store} is behind`;
  return behind ? `Store ${behind.store} is ${count(committed - behind.applied)} entries behind` : "all replicas keep up";
}

export function Region({ id }) {
  const isValid = /^\d{1,15}$/.test(id);
  const topic = useTopic(isValid && `regions/${id}`);
  const [operators, history] = [useTopic(isValid && `operators?region=${id}&limit=6`), useTopic(isValid && `regions/history?region=${id}&limit=6`)];
  const dead = deadStores(useTopic("stores").data, useTopic("problems").data);
  const region = topic.data && withDead(topic.data, dead);
  if (!isValid) return html`<${Heading} title="There is no such Region" />`;
  if (!region) return html`<${Heading} title="Region ${id}" /><${Card}><${Pending} of=${topic} /><//>`;
  const matched = region.replicas.flatMap((it) => it.matched ?? []);
  const replicas = region.replicas.map((it) => {
    const peer = region.peers.find((peer) => peer.store === it.store);
    const role = it.store === region.leader?.store ? "leader" : peer.role === "voter" ? "follower" : words(peer.role);
    // Without the Placement Driver, the page keeps the replicas' last answers.
    if (topic.problem && dead.has(it.store)) return { store: it.store, role, error: "its node does not respond" };
    return { ...it, role, matched: matched.find(({ store }) => store === it.store)?.index };
  });
  const post = (action, body) => ({ method: "POST", path: `/v1/regions/${id}/${action}`, body: JSON.stringify(body) });
  const index = (field) => (it) => count(it[field] && Number(it[field]));
  return html`
    <${Heading} title="Region ${id}: ${verdict(region, replicas)}" lead="It holds ${range(region.range)}.">
      ${region.range.space !== "system" && html`<${Action} label="Split in half" title="Split Region ${id} in half" request=${post("split", {})} />`}
    <//>
    <${Problem} problem=${topic.problem} />
    <div class="split">
      <div class="stack">
        <${Ruler} replicas=${replicas} />
        <${Card} title="Replicas"><${Table} rows=${replicas} mark=${(it) => it.error && "troubled"} columns=${[
          ["Replica", (it) => html`<a href=${link("actors", { find: `store-${it.store}/region-${id}` })}>store-${it.store}/region-${id}</a>`, "nowrap"],
          ["Role", (it) => (it.error ? html`<span class="trouble">✕ ${capital(it.error)}</span>` : it.role)],
          ["Term", index("term"), "number"],
          ["First entry", index("first_index"), "number"],
          ["Last entry", index("last_index"), "number"],
          ["Acknowledged", index("matched"), "number"],
          ["Committed", index("committed"), "number"],
          ["Applied", index("applied"), "number"],
          ["", (it) => it.role === "follower" && !it.error && html`<${Action} label="Make leader" title="Move the leader to Store ${it.store}" request=${post("transfer-leader", { store: it.store })} />`, "number"],
        ]} /><//>
        <${Card} title="Recent operators"><${Operators} topic=${operators} /><//>
        <${Card} title="Splits and merges"><${History} topic=${history} /><//>
      </div>
      <${Card} title="Facts"><div class="body"><${Facts} facts=${[
        ["Size", size(region.approximate_bytes)],
        ["Keys", count(region.approximate_keys)],
        ["Reads", `${count(region.load.reads_per_second)} /s`],
        ["Writes", `${count(region.load.writes_per_second)} /s`],
        ["Traffic", `${size(region.load.bytes_per_second)} /s`],
        ["Leader's lease", region.leader && replicas.some((it) => it.lease_valid) ? "valid" : "none"],
        ["Epoch", `members ${region.epoch.conf_ver}, range ${region.epoch.version}`],
        region.merge && ["Merge", html`${region.merge.state}, with Region ${regionLink(region.merge.with)}`],
      ]} /></div><//>
    </div>`;
}
