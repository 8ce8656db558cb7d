// One real request in slow motion: the actors that it passed, and the way that its response waited for.
import { useEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
import { cause, ms, plural, ranked, time } from "../format.js";
import { useConnection, useFetch, useTopic } from "../live.js";
import { Card, Curl, Pending, html, isNarrow } from "../parts.js";
import { sequence, tookUs } from "../sequence.js";

const [WIDTH, HEIGHT] = [720, 210];
const [NARROW_WIDTH, NARROW_HEIGHT] = [330, 150];
/** The room for the client. */
const MARGIN = 56;
const STEP_MS = 700;
const NEXT_REQUEST_MS = 30_000;
/** Followers finish after the response. */
const SETTLE_MS = 300;
/** While something is wrong, the stage shows the most common delay among this many slow requests. */
const TYPICAL_OF = 7;
const MAX_NODES = 5;

export const FIRST_TRACE = { method: "PUT", path: "/v1/kv/keys/hello", headers: { "Kv-Trace": "1" }, body: "world" };

/** Puts each node in a column, or on a phone in a row, and its actors around an ellipse within it. */
function layOut(lanes, inRows) {
  const groups = [...Map.groupBy(lanes.filter((lane) => lane.node), (lane) => lane.node)].slice(0, MAX_NODES);
  const column = (WIDTH - MARGIN) / groups.length;
  const [width, height] = inRows ? [NARROW_WIDTH, NARROW_HEIGHT] : [column - 8, HEIGHT];
  const points = new Map([["client", { x: 20, y: inRows ? 20 : HEIGHT / 2 + 4, label: "client" }]]);
  const boxes = groups.map(([node, own], place) => {
    const [left, top] = inRows ? [0, MARGIN + place * (height + 8)] : [MARGIN + place * column, 0];
    own.forEach(({ id, label }, i) => {
      const angle = Math.PI + (2 * Math.PI * i) / own.length + (own.length === 2 ? Math.PI / 2 : 0);
      const [rx, ry] = own.length > 1 ? [width / 2 - 44, height / 2 - (inRows ? 34 : 46)] : [0, 0];
      const down = ry * Math.sin(angle);
      points.set(id, { label, x: left + width / 2 + rx * Math.cos(angle), y: top + height / 2 + 4 + down, isHigh: down < -14 });
    });
    return { node, left, top, width, height };
  });
  return { boxes, points, size: inRows ? [width, MARGIN + groups.length * (height + 8) - 8] : [WIDTH, HEIGHT] };
}

function Play({ trace, request }) {
  const { boxes, points, size, messages } = useMemo(() => {
    const { lanes, messages } = sequence(trace);
    const layout = layOut(lanes, isNarrow());
    return { ...layout, messages: messages.filter(({ from, to }) => layout.points.has(from.id) && layout.points.has(to.id)) };
  }, [trace, isNarrow()]);
  const steps = messages.filter((message) => message.isCritical);
  const [tick, setTick] = useState(0);
  const isStill = useConnection().isHeld || matchMedia("(prefers-reduced-motion: reduce)").matches;
  useEffect(() => {
    const timer = isStill || setInterval(() => setTick((n) => n + 1), STEP_MS);
    return () => clearInterval(timer);
  }, [isStill]);
  const step = !isStill && steps[tick % (steps.length + 3)];
  const line = ({ from, to }) => `M${points.get(from.id).x} ${points.get(from.id).y}L${points.get(to.id).x} ${points.get(to.id).y}`;
  const { delay } = trace;
  return html`<${Card} title="One request, in slow motion"
    note=${step ? html`${step.name} at <b>${ms(step.sent, 2)}</b> ms` : html`took <b>${ms(tookUs(trace), 2)}</b> ms`}
    footer=${html`<code>${request.operation}</code> at ${time(request.at)}.
      ${delay && ` The longest part, ${ms(delay.took_us, 2)} ms, was ${cause(delay)}. `}
      <a href="#/trace/${trace.id}">See all ${plural(messages.length, "message")}</a>`}>
    <div class="body stage"><svg class="wide" viewBox="0 0 ${size.join(" ")}" role="img" aria-label="The actors that the request passed">
      ${boxes.map(({ node, left, top, width, height }) => html`<rect class="fill-panel" x=${left} y=${top} width=${width} height=${height} rx="6" /><text x=${left + 10} y=${top + 18}>node ${node}</text>`)}
      <path class="stroke faint" d=${messages.map(line).join("")} />
      <path class="stroke" d=${steps.map(line).join("")} />
      ${step && html`<path class="stroke strong" d=${line(step)} />`}
      ${[...points.values()].map(({ x, y, label, isHigh }) => html`<circle class="fill-ink" cx=${x} cy=${y} r="5" />
        <text class="halo" x=${x} y=${isHigh ? y - 11 : y + 20} text-anchor="middle">${label}</text>`)}
      ${step && html`<circle key=${tick} class="fill-work" r="7" ref=${(dot) => dot?.firstChild.beginElement()}>
        <animateMotion path=${line(step)} dur="${STEP_MS * 0.8}ms" begin="indefinite" fill="freeze" />
      </circle>`}
    </svg></div>
  <//>`;
}

export function Stage({ wantsSlow }) {
  const [traced, slow] = [useTopic("requests?traced&limit=20"), useTopic(wantsSlow && "requests?limit=20")];
  const usable = (topic) => topic.data?.items.filter((it) => it.trace && Date.now() - new Date(it.at) > SETTLE_MS) ?? [];
  const isWrite = (it) => /put|txn/.test(it.operation);
  const causeOf = (it) => it?.delay && cause(it.delay);
  const explained = usable(slow).filter((it) => it.delay && Date.now() - new Date(it.at) < NEXT_REQUEST_MS).slice(0, TYPICAL_OF);
  const typical = ranked([...Map.groupBy(explained, causeOf).values()], (same) => same.length)[0]?.[0];
  const newest = typical ?? usable(traced).find(isWrite) ?? traced.data?.items[0];
  const shown = useRef({ at: 0 });
  const isDue = Date.now() - shown.current.at > NEXT_REQUEST_MS || (typical && causeOf(typical) !== causeOf(shown.current.request));
  if (newest && isDue) shown.current = { at: Date.now(), request: newest };
  const { request } = shown.current;
  const trace = useFetch(request && `/v1/traces/${request.trace}`);
  if (trace.data) return html`<${Play} trace=${trace.data} request=${request} />`;
  return html`<${Card} title="One request, in slow motion">
    ${traced.data && (!request || trace.problem)
      ? html`<div class="body stack tight"><p class="soft">There is no recent trace. Write a key, and its way through the actors appears here.</p><${Curl} request=${FIRST_TRACE} /></div>`
      : html`<${Pending} of=${traced} />`}
  <//>`;
}
