// The overview's charts: what has the cluster been doing, and what does each node use?
import { useState } from "../vendor/hooks.js";
import { Chart, SmallChart } from "../chart.js";
import { capital, duration, most, ms, plural, ranked, rate, size, time } from "../format.js";
import { useTopic } from "../live.js";
import { Card, Choice, Legend, Pending, Table, html } from "../parts.js";
import { ceiling } from "../plot.js";
import { change, currentRoute } from "../route.js";

const [MINUTE, HOUR, DAY] = [60e3, 3600e3, 86_400e3];
/** The button and title of each range, and the time between the labels of its axis. */
const RANGES = new Map([
  ["15m", { label: "15 min", title: "The last 15 minutes", tick: 5 * MINUTE }],
  ["1h", { label: "1 h", title: "The last hour", tick: 20 * MINUTE }],
  ["6h", { label: "6 h", title: "The last 6 hours", tick: 2 * HOUR }],
  ["24h", { label: "24 h", title: "The last 24 hours", tick: 8 * HOUR }],
]);
const BUTTONS = Object.fromEntries([...RANGES].map(([last, { label }]) => [last, label]));

/** One failure in a few minutes must not look like none. */
const exactRate = (n) => (n > 0 && n < 0.1 ? n.toPrecision(1) : rate(n));
const uptime = (millis) => (millis < 2 * DAY ? duration(millis) : plural(Math.floor(millis / DAY), "day"));
const RATE = { format: exactRate, unit: "/s", label: (top) => `${exactRate(top)}/s` };
const TIME = { format: ms, unit: "ms", label: (top) => `${Number((top / 1000).toPrecision(2)).toLocaleString("en")} ms` };
const CPU = { format: rate, unit: "% of a core", label: (top) => `${rate(top)}%` };
const MEMORY = { format: size, unit: "", label: size, base: 1024 };

function useNodeHistory() {
  const { params } = currentRoute();
  const last = RANGES.has(params.last) ? params.last : "15m";
  return { last, topic: useTopic(`nodes/history?last=${last}`) };
}

const disksIn = (history) => history.items.flatMap((node) => node.disks).map(({ store, syncs }) => ({ id: Number(store.split("-")[1]), ...syncs }));

/** The median sync time of a Store's disk, on the same scale as those of the others. */
export function SyncChart({ store }) {
  const { data } = useNodeHistory().topic;
  const disks = data ? disksIn(data) : [];
  const disk = disks.find(({ id }) => id === store);
  return disk && html`<${SmallChart} values=${disk.p50_us} top=${ceiling(disks.map((it) => it.p50_us))} />`;
}

/** A figure above its chart. The figure is the one under the cursor, or else `now`. */
function Tile({ name, kind, strong, faint = [], now, note, isBad, axis }) {
  const isLive = axis.cursor == null;
  const value = isLive && now !== undefined ? now : strong.at(axis.cursor ?? -1);
  return html`<div class="tile ${isLive && isBad ? "trouble" : ""}">
    <p class="soft">${name}</p>
    <p>${isLive && isBad && "▲ "}<b data-figure=${name}>${kind.format(value)}</b> <span class="soft">${kind.unit}</span></p>
    <p class="soft small">${note}</p>
    <${Chart} name=${name} strong=${strong} faint=${faint} label=${kind.label} base=${kind.base} axis=${axis} />
  </div>`;
}

/** `live` has the figures of the last few seconds, which are newer than any point. */
function Charts({ history, live, slowStores, axis }) {
  const { traffic, items } = history;
  const [isLive, at] = [axis.cursor == null, axis.cursor ?? -1];
  const tile = (name, kind, rest) => html`<${Tile} ...${{ name, kind, axis, ...rest }} />`;
  const requests = (name, timeName, series, now, note) => {
    const median = isLive && now ? now.p50_us : series.p50_us.at(at);
    const usual = isLive && median && now?.usual_p99_us ? `, usual p99 ${ms(now.usual_p99_us)}` : "";
    return html`<div>
      ${tile(name, RATE, { strong: series.per_second, now: now?.per_second, note })}
      ${tile(timeName, TIME, { strong: series.p99_us, faint: [series.p50_us], now: now?.p99_us, note: median ? `median ${ms(median)}${usual}` : "no requests" })}
    </div>`;
  };
  /** Draws a line for each of `lines`, and shows the figure of the highest. */
  const highest = (name, kind, lines) => {
    const [first, ...others] = ranked(lines, (line) => (isLive ? line.now : undefined) ?? line.values.at(at) ?? 0);
    return tile(name, kind, { strong: first?.values ?? [], faint: others.map((line) => line.values), now: first?.now, note: first?.name ?? "no figures yet", isBad: first?.isBad });
  };
  const liveDisks = live?.items.flatMap((node) => node.figures?.disks ?? []) ?? [];
  const disk = ({ id, p50_us }) => {
    const syncs = liveDisks.find(({ store }) => store === `store-${id}`)?.syncs;
    const usual = isLive && syncs?.usual_p50_us ? `, usually ${ms(syncs.usual_p50_us)}` : "";
    return { name: `Store ${id}${usual}`, values: p50_us, now: syncs?.p50_us, isBad: slowStores.includes(id) };
  };
  const nodes = (field) => items.map((node) => ({ name: `node ${node.id}`, values: node[field], now: node[`latest_${field}`] }));
  const failures = live?.traffic.failures_per_second;
  return html`<div class="charts">
    ${requests("Reads", "Read time, p99", traffic.reads, live?.traffic.reads, "from all clients")}
    ${requests("Writes", "Write time, p99", traffic.writes, live?.traffic.writes, "from all clients")}
    ${most(traffic.tikv.per_second, (value) => value) > 0 && requests("TiKV's clients", "Their time, p99", traffic.tikv, undefined, "all their requests")}
    <div>
      ${tile("Failed requests", RATE, { strong: traffic.failures_per_second, now: failures, note: "not the client's fault", isBad: failures > 0 })}
      ${highest("Sync, slowest disk", TIME, disksIn(history).map(disk))}
    </div>
    <div>
      ${highest("CPU, busiest node", CPU, nodes("cpu_percent"))}
      ${highest("Memory, largest node", MEMORY, nodes("memory_bytes"))}
    </div>
  </div>`;
}

function Nodes({ history, cursor }) {
  const figure = (node, field) => (cursor == null ? node[`latest_${field}`] : node[field][cursor]);
  const share = (used, limit) => html`${used} ${limit && html`<span class="soft nowrap">of ${limit}</span>`}`;
  const cpu = (percent) => (percent == null ? "–" : `${rate(percent)}%`);
  const missing = ({ reason, detail }) => html`<p class="body ${reason === "silent" ? "trouble" : "soft"}">▲ ${capital(detail)}. The charts leave it out.</p>`;
  return html`${history.missing.map(missing)}<${Table} rows=${history.items} columns=${[
    ["Node", (node) => `Node ${node.id}`, "nowrap"],
    ["Uptime", (node) => uptime(node.uptime_ms)],
    ["CPU", (node) => share(cpu(figure(node, "cpu_percent")), node.cores > 0 && `${node.cores} ${node.cores === 1 ? "core" : "cores"}`), "usage"],
    ["Memory", (node) => share(size(figure(node, "memory_bytes")), node.memory_limit_bytes && size(node.memory_limit_bytes)), "usage"],
  ]} />`;
}

/** `nodes` is the topic of that name, and `slowStores` lists the Stores whose disk counts as slow. */
export function History({ nodes, slowStores = [] }) {
  const { last, topic } = useNodeHistory();
  const [cursor, setCursor] = useState(null);
  const [{ title, tick }, history] = [RANGES.get(last), topic.data];
  const choose = (last) => {
    setCursor(null);
    change({ last });
  };
  const choice = html`<${Choice} label="Range of the charts" options=${BUTTONS} value=${last} onChange=${choose} />`;
  if (!history) return html`<${Card} kind="history" title=${title} note=${choice}><${Pending} of=${topic} /><//>`;
  const [start, step, covered] = [Date.parse(history.start), history.step_ms, history.traffic.nodes];
  const axis = { start, step, tick, coverage: covered.map((nodes) => nodes / history.total), cursor, setCursor };
  const moment = cursor == null ? "now" : `at ${time(start + cursor * step)}${covered[cursor] < history.total ? `, ${covered[cursor]} of ${history.total} nodes` : ""}`;
  const footer = html`<div class="row">
    <${Legend} items=${[["fill-panel outlined", "not measured"], ["fill-idle", "some nodes missing"]]} />
    <span>A point covers ${duration(step)}. Grey lines are medians, or the other disks and nodes. A node forgets its past when it restarts.</span>
  </div>`;
  return html`<${Card} kind="history" title=${title} note=${choice} footer=${footer}>
    <p class="moment soft small">Figures ${moment}</p>
    <${Charts} history=${history} live=${nodes.data} slowStores=${slowStores} axis=${axis} />
    <${Nodes} history=${history} cursor=${cursor} />
  <//>`;
}
