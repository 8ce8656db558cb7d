// Where in the world are the nodes and the data, and what would the loss of a region do?
// A "Region" is a range of keys, so the code follows the API and calls a region of the world a site.
import { useMemo, useState } from "../vendor/hooks.js";
import { bytes, capital, count, keyName, plural, sum, time, words } from "../format.js";
import { useFetch, useTopic } from "../live.js";
import { Card, Curl, Heading, Legend, Pending, Table, html } from "../parts.js";
import { change, query } from "../route.js";

const [BOX_WIDTH, BOX_HEIGHT, ROW] = [150, 52, 64];
/** The drawing fits a phone without shrinking. */
const ARCS_WIDTH = 164;
const LABEL_WIDTH = 32;
const MAX_DRAWN = 8;

const isRefused = (topic) => topic.problem?.status === 403;
const shortName = (name) => bytes(name, 28);
const trouble = (text) => html`<b class="trouble">${text}</b>`;

function Box({ site: { name, nodes, silent, leaders, leads_pd }, y, allLeaders, isChosen }) {
  const barWidth = BOX_WIDTH - 16;
  // The inner drawing clips a name whose letters are wide.
  return html`<g transform="translate(0 ${y})">
    <title>${name}</title>
    <rect class="fill-panel" width=${BOX_WIDTH} height=${BOX_HEIGHT} rx="6" />
    <rect class="stroke ${isChosen ? "strong" : ""}" width=${BOX_WIDTH} height=${BOX_HEIGHT} rx="6" />
    <svg x="8" width=${barWidth} height="24"><text class="strong" y="17">${bytes(name, 16)}</text></svg>
    ${leads_pd && html`<text class="strong" x=${BOX_WIDTH - 8} y="33" text-anchor="end">PD</text>`}
    <text x="8" y="33">${silent.length ? html`<tspan class="fill-trouble">✕ ${silent.length} of ${nodes.length} silent</tspan>` : plural(nodes.length, "node")}</text>
    <rect class="fill-track" x="8" y="39" width=${barWidth} height="6" rx="1" />
    <rect class="fill-work" x="8" y="39" width=${(barWidth * leaders) / (allLeaders || 1)} height="6" rx="1" />
  </g>`;
}

/** Stacks the sites, and joins them with arcs. Each pair's arc turns at a different point, so no two labels collide. */
function Drawing({ sites, links, chosen }) {
  const names = sites.slice(0, MAX_DRAWN).map((site) => site.name);
  const step = Math.min(60, ARCS_WIDTH / (names.length - 1));
  const middle = (row) => row * ROW + BOX_HEIGHT / 2;
  const arcs = links.filter(({ from, to }) => names.includes(from) && names.includes(to)).map(({ from, to, round_trip_ms }) => {
    const [top, bottom] = [from, to].map((name) => names.indexOf(name)).sort((a, b) => a - b);
    const [rx, ry] = [(bottom - top) * step, ((bottom - top) * ROW) / 2];
    const path = `M${BOX_WIDTH} ${middle(top)}A${rx} ${ry} 0 0 1 ${BOX_WIDTH} ${middle(bottom)}`;
    return { path, x: BOX_WIDTH + rx, y: middle(top) + ry, text: round_trip_ms, isChosen: [from, to].includes(chosen) };
  });
  const width = Math.max(BOX_WIDTH, ...arcs.map(({ x }) => x + LABEL_WIDTH / 2));
  const height = (names.length - 1) * ROW + BOX_HEIGHT;
  const allLeaders = sum(sites, (site) => site.leaders);
  return html`<${Card} title="Links" note=${sites.length > MAX_DRAWN ? `${MAX_DRAWN} of ${sites.length} regions; round trips in ms` : arcs.length > 0 && "Round trips in ms"}
    footer=${html`<${Legend} items=${[["fill-work", "share of the leaders"]]} /><p>PD marks where the Placement Driver leads.</p>`}>
    <div class="body"><svg class="wide" height=${height} viewBox="0 0 ${width} ${height}" role="img" aria-label="The regions and the round trips between them">
      ${arcs.map(({ path, isChosen }) => html`<path class="stroke ${isChosen ? "strong" : ""}" d=${path} />`)}
      ${arcs.map(({ x, y, text, isChosen }) => html`<rect class="fill-empty" x=${x - LABEL_WIDTH / 2} y=${y - 9} width=${LABEL_WIDTH} height="18" rx="9" />
        <text class=${isChosen && "strong"} x=${x} y=${y + 4} text-anchor="middle">${text}</text>`)}
      ${sites.slice(0, MAX_DRAWN).map((site, row) => html`<${Box} site=${site} y=${row * ROW} allLeaders=${allLeaders} isChosen=${site.name === chosen} />`)}
    </svg></div>
  <//>`;
}

function Sites({ sites, links }) {
  const roundTrips = ({ name }) => links.filter(({ from, to }) => from === name || to === name).toSorted((a, b) => a.round_trip_ms - b.round_trip_ms)
    .map(({ from, to, round_trip_ms }, i) => html`${i > 0 && ", "}<span class="nowrap">${shortName(from === name ? to : from)} <b>${round_trip_ms}</b></span>`);
  const footer = sites.length > 1 && !links.length ? "There are no round trips yet, or all nodes are within 10 ms of each other." : "Nodes without the label “region” are left out.";
  return html`<${Card} title="Who leads where" footer=${footer}>
    <${Table} rows=${sites} empty="" mark=${(site) => site.silent.length > 0 && "troubled"} columns=${[
      ["Name", (site) => html`<span title=${site.name}>${shortName(site.name)}</span>`, "nowrap"],
      ["Nodes", (site) => html`<div class="ids">${site.nodes.join(", ")}</div>`],
      ["Silent", (site) => (site.silent.length ? trouble(`✕ ${site.silent.join(", ")}`) : "–")],
      ["Replicas", (site) => count(site.replicas), "number"],
      ["Leaders", (site) => count(site.leaders), "number"],
      ["Leads PD", (site) => (site.leads_pd ? "yes" : "–")],
      ...(links.length ? [["Round trips, ms", roundTrips]] : []),
    ]} />
  <//>`;
}

const prefixOf = ({ prefix, keyspace }) =>
  html`${prefix === "" ? "all keys" : html`<code>${keyName(prefix, 200)}</code>`}${keyspace && ` in keyspace ${keyspace}`}`;

/** A home's state says where its replicas are, but not whether their nodes respond. */
function homeTrouble({ in: names, outside }, sites) {
  const silent = sites.filter((site) => names.includes(site.name) && site.silent.length === site.nodes.length);
  if (silent.length) return `✕ No node responds in ${silent.map((site) => shortName(site.name)).join(", ")}`;
  return outside > 0 && `▲ ${plural(outside, "Region has", "Regions have")} replicas outside`;
}

function homeState(home, sites) {
  const text = homeTrouble(home, sites);
  return text ? trouble(text) : `${capital(words(home.state))}${home.misplaced ? `: ${plural(home.misplaced, "Region")} to go` : ""}`;
}

function Homes({ topic, sites }) {
  // Zones are not known here, but the region with the most nodes is the likeliest to have three.
  const largest = sites.toSorted((a, b) => b.nodes.length - a.nodes.length)[0]?.name;
  const example = { method: "PUT", path: "/v1/homes", body: JSON.stringify({ prefix: `${largest}/`, in: [largest] }) };
  return html`<${Card} title="Homes" note="Where the keys with a prefix belong">
    <${Table} source=${topic} rows=${topic.data?.items} mark=${(home) => homeTrouble(home, sites) && "troubled"}
      empty=${html`<div class="stack tight"><p>There are no homes. This sets one:</p><${Curl} request=${example} /></div>`} columns=${[
      ["Id", (home) => home.id],
      ["Prefix", (home) => html`<div class="prefix">${prefixOf(home)}</div>`],
      ["State", (home) => homeState(home, sites), "nowrap"],
      ["In", (home) => home.in.map(shortName).join(", ")],
      ["Should lead in", (home) => shortName(home.in[0])],
      ["Survives", (home) => `a ${home.survive}`, "nowrap"],
      ["Strict", (home) => (home.strict ? "yes" : "no")],
      ["Timestamps", (home) => home.timestamps],
    ]} />
  <//>`;
}

function owner(harm) {
  if (harm.kind === "home") return html`<div class="prefix">Home of ${prefixOf(harm)}</div>`;
  return harm.kind === "rule" ? `Rule ${harm.rule}` : "Placement Driver";
}

/** Follows the words of `troupe ctl what-if`. */
function verdict({ survives, stops_transactions, may_lose_data }) {
  const stop = stops_transactions
    ? "All transactions would stop, because the Placement Driver would have no majority."
    : "The stopped Regions would be unavailable until those nodes return.";
  const risk = "If the nodes never return, the Regions at risk may lose their latest writes, and the lost ones need a backup.";
  return html`<p>${survives ? html`<b>Everything would go on after a pause of some seconds.</b>` : trouble(`✕ ${stop}`)}</p>
    <p>${may_lose_data ? trouble(`▲ ${risk}`) : "No acknowledged write would be lost."}</p>`;
}

/** Asks only once, because the answer takes a visit to every Region. */
function Loss({ name }) {
  const answer = useFetch(`/v1/what-if${query({ lose: `region=${name}` })}`, null);
  const answeredAt = useMemo(() => Date.now(), [answer.data]);
  if (!answer.data) return html`<${Pending} of=${answer} />`;
  const { stores, items } = answer.data;
  const harmful = (field) => (harm) => (harm[field] ? trouble(`✕ ${count(harm[field])}`) : 0);
  return html`
    <div class="body">
      <p class="soft">Without ${shortName(name)} (${stores.length === 1 ? "Store" : "Stores"} ${stores.join(", ")}), given the replicas at ${time(answeredAt)}:</p>
      ${verdict(answer.data)}
    </div>
    <${Table} rows=${items} empty="No Region has a replica there." mark=${(harm) => harm.stopped > 0 && "troubled"} columns=${[
      ["Data", owner],
      ["Regions", (harm) => count(harm.regions), "number"],
      ["Paused", (harm) => count(harm.paused), "number"],
      ["Stopped", harmful("stopped"), "number"],
      ["At risk", harmful("at_risk"), "number"],
      ["Lost", harmful("lost"), "number"],
    ]} />`;
}

function WhatIf({ sites, chosen }) {
  const [round, setRound] = useState(0);
  const ask = (name) => (name === chosen ? setRound(round + 1) : change({ lose: name }));
  // The API would read these signs as part of the question, and answer for other nodes.
  const isAskable = chosen && !/[,|=!]|^\s|\s$/.test(chosen);
  return html`<${Card} title="What if a region is lost?" note=${isAskable ? "Press its button again for a new answer" : "Asking changes nothing"}
    footer=${isAskable && `The figures count the Regions that would lose a replica. Paused ones would elect a new leader, and stopped ones would have no majority.
      Those at risk would lose most of their voters, and lost ones every replica.`}>
    <div class="body row questions" role="group" aria-label="The lost region">
      ${sites.map(({ name }) => html`<button title=${name} aria-pressed=${String(name === chosen)} onClick=${() => ask(name)}>Without ${shortName(name)}</button>`)}
    </div>
    <div aria-live="polite">
      ${isAskable ? html`<${Loss} key="${round} ${chosen}" name=${chosen} />`
        : chosen && html`<p class="body soft">A question cannot name a region that has one of <code>, | = !</code> in its name, or a space at either end.</p>`}
    </div>
  <//>`;
}

function summary(sites) {
  if (!sites.length) return "No node has a region";
  const troubled = sites.filter((site) => site.silent.length);
  const silent = sum(troubled, (site) => site.silent.length);
  if (silent) return `${plural(silent, "node is", "nodes are")} silent in ${troubled.length === 1 ? shortName(troubled[0].name) : plural(troubled.length, "region")}`;
  const pd = sites.find((site) => site.leads_pd);
  return `The cluster is in ${plural(sites.length, "region")}${pd ? `, and PD leads in ${shortName(pd.name)}` : ""}`;
}

export function Geography({ params }) {
  const [geo, homes] = [useTopic("geo"), useTopic("homes")];
  const heading = html`<${Heading} title=${geo.data ? summary(geo.data.sites) : "Geography"}
    lead="A region is a place in the world, such as a data centre. A Region, with a capital, is a range of keys." />`;
  if (!geo.data) return html`${heading}<${Card}><${Pending} of=${geo} /><//>`;
  const { sites, links } = geo.data;
  // Homes and the question about a loss need the same permission, so the homes' response decides for both.
  const adminOnly = () => {
    if (isRefused(homes)) return html`<${Card}><p class="body soft">Only administrators may see the homes, and ask what the loss of a region would do.</p><//>`;
    return html`${(homes.data || homes.problem) && sites.length > 0 && html`<${WhatIf} sites=${sites} chosen=${params.lose} />`}<${Homes} topic=${homes} sites=${sites} />`;
  };
  if (!sites.length) {
    return html`${heading}
      <${Card}><p class="body soft">Start each node with <code>--label region=NAME</code> to see the regions, their links and who leads where.</p><//>
      ${homes.data?.items.length > 0 && adminOnly()}`;
  }
  return html`${heading}
    <div class="split sites">
      <${Drawing} sites=${sites} links=${links} chosen=${params.lose} />
      <${Sites} sites=${sites} links=${links} />
    </div>
    ${adminOnly()}`;
}
