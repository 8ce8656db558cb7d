// Which keys are busy, and since when?
import { useMemo } from "../vendor/hooks.js";
import { asTidbKey, capital, count, encodeKey, keyName, most, plural, range, ranked, size, spaceName, sum, time } from "../format.js";
import { useTopic } from "../live.js";
import { Card, Choice, Heading, Legend, Pending, Table, html, percent, regionLink } from "../parts.js";
import { change } from "../route.js";

const METRICS = { requests: "Requests", reads: "Reads", writes: "Writes", bytes: "Bytes" };
const PERIODS = { "2m": "2 min", "10m": "10 min", "1h": "1 h" };
const STRIP = 200;
const [HEIGHT, LABELS] = [380, 16];
/** A few requests a second should not look hot. */
const MIN_TOP = 81;
const LEVELS = [1, 2, 3, 4, 5];

const requests = ({ load }) => load.reads_per_second + load.writes_per_second;
/** Each level of heat stands for a third of the next one. */
const level = (value, top) => (value > 0 ? Math.max(1, 5 - Math.floor(Math.log(Math.max(top, MIN_TOP) / value) / Math.log(3))) : 0);
const scale = (top, format) => [["heat-0", "none"], ...LEVELS.map((n) => [`heat-${n}`, `up to ${format(Math.floor(Math.max(top, MIN_TOP) / 3 ** (5 - n)))}`])];

function HeatMap({ heat: { times, rows }, metric }) {
  const top = most(rows, (row) => Math.max(...row.load));
  // One path for each level keeps thousands of cells cheap.
  const paths = useMemo(() => {
    const paths = LEVELS.map(() => "");
    rows.forEach((row, y) => row.load.forEach((value, x) => value && (paths[level(value, top) - 1] += `M${x} ${y}h1v1h-1z`)));
    return paths;
  }, [rows]);
  if (!top) return html`<p class="body soft">No Region has had such requests in this period.</p>`;
  const format = metric === "bytes" ? size : count;
  const every = Math.ceil(rows.length / LABELS);
  const name = (row, max) => `${spaceName(row) === "kv" || asTidbKey(row.start) ? "" : `${spaceName(row)}: `}${keyName(row.start, max) || "(start)"}`;
  const regionsAt = (row) => `#/regions?space=${row.space === "raw" ? "raw" : "kv"}${row.keyspace ? `&keyspace=${row.keyspace}` : ""}&start=${row.start.b64 ? `${encodeKey(row.start).replaceAll("%", "")}&kenc=hex` : encodeKey(row.start)}`;
  return html`<div class="body stack tight">
    <svg class="wide" height=${HEIGHT + 20} role="group" aria-label="Load over time, by range of keys">
      <svg x="14%" width="86%" height=${HEIGHT} viewBox="0 0 ${times.length} ${rows.length}" preserveAspectRatio="none" shape-rendering="crispEdges">
        <rect class="heat-0" width=${times.length} height=${rows.length} />
        ${paths.map((d, i) => html`<path class="heat-${i + 1}" d=${d} />`)}
      </svg>
      ${rows.map((row, i) => html`<a href=${regionsAt(row)} tabindex=${i % every ? -1 : 0}>
        <title>From ${name(row)}: ${format(row.load.at(-1))} a second now, at most ${format(Math.max(...row.load))}</title>
        <rect class="pick" y=${(i * HEIGHT) / rows.length} width="100%" height=${HEIGHT / rows.length} />
        ${i % every === 0 && html`<text x="13%" y=${((i + 0.5) * HEIGHT) / rows.length + 4} text-anchor="end">${name(row, asTidbKey(row.start) ? 20 : 15)}</text>`}
      </a>`)}
      <text x="14%" y=${HEIGHT + 16}>${time(times[0])}</text>
      <text x="100%" y=${HEIGHT + 16} text-anchor="end">${time(times.at(-1))}</text>
    </svg>
    <${Legend} items=${scale(top, format)} />
  </div>`;
}

/** One block for each Region: half of the width is shared equally, and half by size. */
function Strip({ regions }) {
  const [total, top] = [sum(regions, (it) => it.approximate_bytes), most(regions, requests)];
  const share = (region) => (total ? 0.5 / regions.length + (0.5 * region.approximate_bytes) / total : 1 / regions.length);
  let left = 0;
  return html`<div class="body"><svg class="wide" height="46" role="group" aria-label="Regions in key order">
    ${regions.map((region) => {
      const [x, width] = [left, share(region)];
      left += width;
      return html`<a href="#/region/${region.id}" tabindex="-1">
        <title>Region ${region.id}: ${range(region.range)}, ${size(region.approximate_bytes)}, ${count(requests(region))} requests/s</title>
        <rect class="block heat-${level(requests(region), top)}" x=${percent(x, 1)} width=${percent(width, 1)} height="28" />
        ${width > 0.024 && html`<text x=${percent(x + width / 2, 1)} y="43" text-anchor="middle">${region.id}</text>`}
      </a>`;
    })}
  </svg></div>`;
}

export const History = ({ topic }) => html`<${Table} source=${topic} rows=${topic.data?.items} empty="There has been no split or merge." columns=${[
  ["Time", (it) => time(it.at), "nowrap"],
  ["Change", (it) => html`Region ${regionLink(it.region)} ${it.kind === "split" ? html`split at <code>${keyName(it.keys[0], 30)}</code>` : `absorbed Region ${it.others[0]}`}
    ${it.kind === "split" && it.keys.length > 1 && ` and ${plural(it.keys.length - 1, "more key")}`}`],
  ["Why", (it) => capital(it.reason)],
  ["", (it) => it.trace && html`<a href="#/trace/${it.trace}">Trace</a>`, "number"],
]} />`;

export function KeySpace({ params }) {
  const metric = Object.hasOwn(METRICS, params.metric) ? params.metric : "requests";
  const last = Object.hasOwn(PERIODS, params.last) ? params.last : "10m";
  const [heat, hot] = [useTopic(`heatmap?metric=${metric}&last=${last}`), useTopic("regions/hot?limit=10")];
  const [regions, history, { data: cluster }] = [useTopic(`regions?limit=${STRIP}`), useTopic("regions/history?limit=8"), useTopic("cluster")];
  const hottest = hot.data && ranked(hot.data.items, requests)[0];
  return html`
    <${Heading} title=${hottest ? `Region ${hottest.id} is the busiest, with ${count(requests(hottest))} requests a second` : hot.data ? "No Region is hot" : "Busy keys"}
      lead=${hottest ? `It holds ${range(hottest.range)}. A Region that stays busy splits, and PD spreads the parts over the Stores.` : "Keys run from top to bottom, and time from left to right."} />
    <div class="split">
      <${Card} title="Load per second" note="Ranges without requests are left out">
        <div class="body row">
          <${Choice} label="Metric" options=${METRICS} value=${metric} onChange=${(metric) => change({ metric })} />
          <${Choice} label="Period" options=${PERIODS} value=${last} onChange=${(last) => change({ last })} />
        </div>
        ${heat.data ? html`<${HeatMap} heat=${heat.data} metric=${metric} />` : html`<${Pending} of=${heat} />`}
      <//>
      <${Card} title="Hot Regions">
        <${Table} source=${hot} rows=${hot.data?.items} steadyBy=${(it) => it.id} empty=${html`None gets as many requests as <a href="#/settings?find=hot-requests">schedule.hot-requests</a>.`} columns=${[
          ["Region", (it) => regionLink(it.id)],
          ["Starts at", (it) => html`<code>${keyName(it.range.start, 14)}</code>`],
          ["Requests/s", (it) => count(requests(it)), "number"],
        ]} />
      <//>
    </div>
    <${Card} title="Regions in key order" note=${html`Wider is larger, and stronger colour is busier.
      ${regions.data?.next_cursor && html` The first ${STRIP} of <a href="#/regions">${count(cluster?.regions)}</a>.`}`}>
      ${regions.data ? html`<${Strip} regions=${regions.data.items} />` : html`<${Pending} of=${regions} />`}
    <//>
    <${Card} title="Splits and merges"><${History} topic=${history} /><//>`;
}
