// Lines over time, with axes and a cursor that several charts can share.
import { html } from "./parts.js";
import { ceiling, runs, ticks } from "./plot.js";

const [TOP, HEIGHT] = [16, 64];
const KEYS = { ArrowLeft: -1, ArrowRight: 1 };

const clock = (at) => new Date(at).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });

/** Draws each run of `values`. A point is drawn twice at the end, so that a lone one shows as a dot. */
function Line({ values, top, kind }) {
  const point = (at) => `${at + 0.5},${(100 - (100 * values[at]) / top).toFixed(1)}`;
  return runs(values, (value) => value != null).map(([first, last]) => {
    const points = Array.from({ length: last - first + 2 }, (_, i) => point(Math.min(first + i, last)));
    return html`<polyline class="stroke ${kind}" points=${points.join(" ")} />`;
  });
}

/** A line without axes, for a row of a table. */
export const SmallChart = ({ values, top }) =>
  html`<svg class="chart" width="120" height="18" viewBox="0 0 ${values.length} 100" preserveAspectRatio="none" aria-hidden="true">
    <path class="stroke faint" d="M0 100H${values.length}" />
    <${Line} values=${values} top=${top} kind="strong" />
  </svg>`;

/**
 * Draws `strong` in front of the series in `faint`. In `axis`, `start`, `step` and `tick` are in milliseconds,
 * `coverage` is the share of the nodes that each point covers, and `cursor` is the index of a point or null.
 */
export function Chart({ name, strong, faint, label, base, axis }) {
  const { start, step, tick, coverage, cursor, setCursor } = axis;
  const [points, top] = [coverage.length, ceiling([strong, ...faint], base)];
  const moveTo = (at) => setCursor(Math.max(0, Math.min(points - 1, at)));
  const onPointer = (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    moveTo(Math.floor(((event.clientX - left) / width) * points));
  };
  const onKey = (event) => {
    if (!KEYS[event.key]) return;
    event.preventDefault();
    moveTo((cursor ?? points) + KEYS[event.key]);
  };
  const band = (holds, kind, y, height) =>
    runs(coverage, holds).map(([first, last]) => html`<rect class=${kind} x=${first} width=${last - first + 1} y=${y} height=${height} />`);
  const x = `${(100 * (cursor + 0.5)) / points}%`;
  // A finger leaves as soon as it is lifted, so its cursor stays until the chart loses the focus.
  return html`<svg class="chart wide" height=${TOP + HEIGHT + 20} role="img" tabindex="0" aria-label="${name} over time. The arrow keys choose a time."
    onPointerMove=${onPointer} onPointerDown=${onPointer} onPointerLeave=${(event) => event.pointerType === "touch" || setCursor(null)}
    onKeyDown=${onKey} onBlur=${() => setCursor(null)}>
    <svg y=${TOP} height=${HEIGHT} viewBox="0 0 ${points} 100" preserveAspectRatio="none">
      ${band((share) => share === 0, "fill-panel", 0, 100)}
      ${band((share) => share > 0 && share < 1, "fill-idle", 101, 4)}
      <path class="stroke faint" d="M0 0H${points}M0 100H${points}" />
      ${faint.map((values) => html`<${Line} values=${values} top=${top} kind="" />`)}
      <${Line} values=${strong} top=${top} kind="strong" />
    </svg>
    ${strong.some((value) => value != null) && html`<text y=${TOP - 4}>${label(top)}</text>`}
    ${ticks(start, start + points * step, tick).map((it) => html`
      <line class="stroke" x1="${it.x}%" x2="${it.x}%" y1=${TOP + HEIGHT} y2=${TOP + HEIGHT + 5} />
      <text x="${it.x}%" y=${TOP + HEIGHT + 17} text-anchor="middle">${clock(it.at)}</text>`)}
    ${cursor != null && html`<line class="stroke dashed" x1=${x} x2=${x} y1=${TOP} y2=${TOP + HEIGHT} />`}
    ${strong[cursor] != null && html`<circle class="fill-work" cx=${x} cy=${TOP + HEIGHT * (1 - strong[cursor] / top)} r="3" />`}
  </svg>`;
}
