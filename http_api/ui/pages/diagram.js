// Draws a trace: as messages between lanes, or as a waterfall.
import { useEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
import { most, ms } from "../format.js";
import { html, isNarrow, percent } from "../parts.js";
import { isWaiting, tookUs } from "../sequence.js";

const ROW = 26;
const [TOP, LEFT] = [66, 44];
const MIN_LANE = 68;
/** On a phone, lanes are narrower, and their names stand upright in this much more room. */
const [MIN_NARROW_LANE, UPRIGHT] = [12, 60];
const firstRow = () => TOP + (isNarrow() ? UPRIGHT : 0);
export const MAX_ROWS = 500;

function useWidth() {
  const [element, [width, setWidth]] = [useRef(), useState(0)];
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(entry.contentRect.width));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return [element, width];
}

/** Lets the arrow keys move the selection through `spans`. */
const moveBy = (spans, chosen, onChoose) => (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const distinct = [...new Set(spans)];
  onChoose(distinct[Math.max(0, distinct.indexOf(chosen)) + step] ?? chosen);
};

/** Rows are evenly spaced, so time runs at a different speed between each two of them. */
function heightAt(messages, us) {
  const next = messages.findIndex((message) => message.sent > us);
  if (next <= 0) return firstRow() + ROW * (next ? messages.length - 0.5 : 0);
  const [before, after] = [messages[next - 1].sent, messages[next].sent];
  return firstRow() + ROW * (next - 1 + (us - before) / (after - before));
}

export function Messages({ lanes, messages: all, work, chosen, onChoose }) {
  const [element, available] = useWidth();
  const messages = all.slice(0, MAX_ROWS);
  const lane = Math.max(isNarrow() ? MIN_NARROW_LANE : MIN_LANE, (available - LEFT) / lanes.length);
  const [width, height] = [LEFT + lane * lanes.length, firstRow() + ROW * messages.length];
  const x = ({ id }) => LEFT + lane * (lanes.findIndex((it) => it.id === id) + 0.5);
  const nodes = [...Map.groupBy(lanes.filter((it) => it.node), (it) => it.node)];
  return html`<div class="body scroll" ref=${element}>
    <svg width=${width} height=${height} display="block" tabindex="0" role="group" aria-label="Messages in the order of time. The arrow keys select one."
      onKeyDown=${moveBy(messages.map((it) => it.span), chosen, onChoose)}>
      ${nodes.map(([node, own]) => html`<rect class="fill-panel" x=${x(own[0]) - lane / 2 + 2} width=${lane * own.length - 4} height=${height} rx="6" />
        <text class="strong" x=${x(own[0]) - lane / 2 + (isNarrow() ? 5 : 10)} y="17">${lane * own.length > 50 && "node "}${node}</text>`)}
      ${lanes.map((it) => html`<text class="lane" text-anchor=${isNarrow() ? "start" : "middle"}
          transform=${isNarrow() ? `translate(${x(it) + 4} ${firstRow() - 27}) rotate(-90)` : `translate(${x(it)} 36)`}>${it.label}</text>
        <path class="stroke faint" d="M${x(it)} ${firstRow() - 23}V${height - 4}" />`)}
      ${work.map(({ span, lane, from }) => {
        const [top, bottom] = [from, span.done_us].map((us) => heightAt(messages, us));
        return html`<rect class=${span.kind === "log_sync" ? "fill-wait" : "fill-work"} x=${x(lane) - 4} y=${top} width="8" height=${Math.max(3, bottom - top)} />`;
      })}
      ${messages.map(({ span, from, to, sent, name, isCritical }, row) => {
        const [y, sign] = [firstRow() + ROW * row, Math.sign(x(to) - x(from))];
        // On a phone, a name runs towards the middle, or it would leave the picture.
        const side = isNarrow() ? Math.sign(width / 2 - x(from)) : sign;
        const tip = x(to) - 5 * sign;
        return html`<g>
          <rect class="pick ${span === chosen && "chosen"}" y=${y - ROW + 8} width=${width} height=${ROW} rx="4" onClick=${() => onChoose(span)} />
          <g pointer-events="none">
            <text x=${LEFT} y=${y} text-anchor="end">${ms(sent, sent < 99_000 ? 2 : 0)}</text>
            <path class="stroke ${isCritical && "strong"}" d="M${x(from) + 5 * sign} ${y}H${tip}m${-6 * sign} -3l${6 * sign} 3l${-6 * sign} 3" />
            <text class="halo ${isCritical && "strong"}" x=${x(from) + 8 * side} y=${y - 5} text-anchor=${side > 0 ? "start" : "end"}>${name}</text>
          </g>
        </g>`;
      })}
    </svg>
  </div>`;
}

/** Up to seven lines at round times before `end` microseconds. */
function TimeAxis({ end, place }) {
  const lines = isNarrow() ? 4 : 7;
  const power = 10 ** Math.floor(Math.log10(Math.max(end, lines) / lines));
  const step = [1, 2, 5, 10].map((factor) => factor * power).find((step) => end / step <= lines);
  // A label too close to the end would be cut off.
  const times = Array.from({ length: Math.ceil(((isNarrow() ? 0.85 : 0.93) * end) / step) }, (_, i) => i * step);
  const digits = Math.max(0, 3 - Math.floor(Math.log10(step)));
  return html`<svg ...${place} overflow="visible">
    ${times.map((us) => html`<line class="stroke faint" x1=${percent(us, end)} x2=${percent(us, end)} y2="100%" />
      <text x=${percent(us, end)} dx="4" y="12">${ms(us, digits)} ms</text>`)}
  </svg>`;
}

export function Waterfall({ trace, chosen, onChoose }) {
  const spans = trace.spans.slice(0, MAX_ROWS);
  const critical = useMemo(() => new Set(trace.path.map((step) => step.span)), [trace]);
  // What happens long after the response would squeeze the rest.
  const end = Math.min(most(spans, (span) => span.done_us), tookUs(trace) * 1.1);
  const bar = (from, to, fill) => from < end && to > from &&
    html`<rect class="fill-${fill}" x=${percent(from, end)} y="5" width=${percent(Math.max(Math.min(to, end) - from, end / 400), end)} height="10" />`;
  // On a phone, each bar goes below its text.
  const [height, actorAt, timeAt, place] = isNarrow() ? [36, "38%", "100%", { width: "100%" }] : [20, "15%", "42%", { x: "44%", width: "56%" }];
  return html`<div class="body">
    <svg class="wide" height=${20 + height * spans.length} tabindex="0" role="group" aria-label="Spans in the order of time. The arrow keys select one." onKeyDown=${moveBy(spans, chosen, onChoose)}>
      <${TimeAxis} end=${end} place=${place} />
      ${spans.map((span, row) => html`<svg y=${20 + height * row} height=${height}>
        <text class=${critical.has(span.id) && "strong"} x="4" y="14">${span.name}</text>
        <text x=${actorAt} y="14">${span.to.store ? span.to.name : `node-${span.to.node}/${span.to.name}`}</text>
        <text x=${timeAt} y="14" text-anchor="end">${ms(span.done_us - span.sent_us, 2)}</text>
        <svg ...${place} y=${height - 20}>
          ${bar(span.sent_us, span.began_us, "wait")}
          ${bar(span.began_us, span.done_us, span.kind === "log_sync" ? "wait" : /request|call/.test(span.kind) || span.name === "Request" ? "idle" : "work")}
          ${span.sent_us >= end && html`<text x="100%" y="14" text-anchor="end">at ${ms(span.sent_us)} ms →</text>`}
        </svg>
        <rect class="pick ${span === chosen && "chosen"}" width="100%" height=${height} onClick=${() => onChoose(span)} />
      </svg>`)}
    </svg>
  </div>`;
}

/** The critical path as one bar, on a scale of `longest` microseconds. */
export const PathBar = ({ trace, longest }) => html`<svg class="wide" height="16" aria-hidden="true">
  ${trace.path.map(({ activity, from_us, to_us }) => html`<rect class=${activity === "unknown" ? "fill-idle" : isWaiting(activity) ? "fill-wait" : "fill-work"}
    x=${percent(from_us, longest)} width=${percent(to_us - from_us, longest)} height="16" stroke-width=".5"><title>${activity}, ${ms(to_us - from_us, 2)} ms</title></rect>`)}
</svg>`;
