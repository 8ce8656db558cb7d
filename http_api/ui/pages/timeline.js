// Faults, supervisors, elections and repairs on one axis of time, above what clients have seen.
import { useState } from "../vendor/hooks.js";
import { capital, count, most, ms, sum, time, words } from "../format.js";
import { useTopic } from "../live.js";
import { Card, Choice, Table, html } from "../parts.js";

/** @typedef {{at_ms: number, lane: string, trouble: boolean, text: string}} Event */
/** @typedef {{at_ms: number, requests: number, errors: number, slowest_us: number}} Point */

const LANES = { fault: "Faults", supervisor: "Supervisors", election: "Elections", repair: "Repairs" };
const SPANS = { 30000: "30 s", 60000: "1 min", 300000: "5 min" };
const [LANE, BARS] = [24, 44];
const LISTED = 30;

/** Returns what PD has done to Regions. Nodes do not report it, because it is in the API already. @returns {Event[]} */
function useOperators() {
  const operators = useTopic("operators?limit=50").data?.items ?? [];
  return operators.filter((it) => it.started_at).map(({ started_at, request, region, state, purpose }) => ({
    at_ms: Date.parse(started_at),
    lane: "repair",
    trouble: false,
    text: `PD orders ${request.kind} for Region ${region}${purpose ? `: ${purpose}` : ""} (${words(state)})`,
  }));
}

/** @param {{name: string, note?: string, height: number, children?: unknown}} props */
const Lane = ({ name, note, height, children }) => html`<div>${name}${note && html`<div class="soft small">${note}</div>`}</div>
  <svg class="wide" height=${height} role="img" aria-label="${name} over time">${children}</svg>`;

/** @param {{timeline: {now_ms: number, step_ms: number, events: Event[], points: Point[]}, children?: unknown}} props */
export function Timeline({ timeline, children }) {
  const [span, setSpan] = useState("30000");
  const start = timeline.now_ms - Number(span);
  /** @param {number} at */
  const x = (at) => `${Math.min(100, (100 * (at - start)) / Number(span))}%`;
  const events = [...timeline.events, ...useOperators()].filter((it) => it.at_ms >= start).sort((a, b) => a.at_ms - b.at_ms);
  const points = timeline.points.filter((it) => it.at_ms >= start && it.at_ms + timeline.step_ms <= timeline.now_ms);
  const guides = events.filter((it) => it.lane === "fault").map((it) => html`<line class="stroke dashed" x1=${x(it.at_ms)} x2=${x(it.at_ms)} y2="100%" />`);
  /** @type {(figure: (point: Point) => number, fill: string) => unknown[]} */
  const bars = (figure, fill) => {
    const top = most(points, figure);
    return points.filter(figure).map((it) => {
      const height = Math.max(1, ((BARS - 6) * figure(it)) / top);
      return html`<rect class=${fill} x=${x(it.at_ms)} width=${x(start + timeline.step_ms)} y=${BARS - height} height=${height} />`;
    });
  };
  /** @param {Event} it */
  const mark = (it) => html`<svg x=${x(it.at_ms)} y=${LANE / 2} overflow="visible">
    <title>${time(it.at_ms)} ${it.text}</title>
    ${it.trouble ? html`<path class="fill-trouble" d="M0-9l5 9h-10z" />` : html`<circle class="fill-work" cy="5" r="4" />`}
  </svg>`;
  const floor = html`<line class="stroke faint" x2="100%" y1="100%" y2="100%" />`;
  return html`<${Card} title="Timeline" note=${html`<${Choice} label="Time shown" options=${SPANS} value=${span} onChange=${setSpan} />`}
      footer="A triangle is trouble, and a dot is a step back to normal. Requests are those that a node has finished, so a node that is down counts none.">
      ${children}
      <div class="body lanes">
        ${Object.entries(LANES).map(([lane, name]) => html`<${Lane} name=${name} height=${LANE}>${floor}${guides}${events.filter((it) => it.lane === lane).map(mark)}<//>`)}
        <${Lane} name="Requests" note=${count(sum(points, (it) => it.requests))} height=${BARS}>${floor}${guides}${bars((it) => it.requests, "fill-idle")}<//>
        <${Lane} name="Errors" note=${count(sum(points, (it) => it.errors))} height=${BARS}>${floor}${guides}${bars((it) => it.errors, "fill-trouble")}<//>
        <${Lane} name="Slowest" note="${ms(most(points, (it) => it.slowest_us))} ms" height=${BARS}>${floor}${guides}${bars((it) => it.slowest_us, "fill-work")}<//>
        <div /><div class="ends soft small"><span>${time(start)}</span><span>${time(timeline.now_ms)}</span></div>
      </div>
    <//>
    <${Card} title="What has happened" note=${events.length > LISTED && `The last ${LISTED} of ${count(events.length)}`}>
      <${Table} rows=${events.toReversed()} limit=${LISTED} empty="Nothing in this time." columns=${[
        ["Time", (it) => time(it.at_ms), "nowrap"],
        ["Lane", (it) => capital(it.lane)],
        ["Event", (it) => html`<span class=${it.trouble && "trouble"}>${it.trouble && "▲ "}${it.text}</span>`],
      ]} />
    <//>`;
}
