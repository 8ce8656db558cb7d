// Components that several pages use.
import { h } from "./vendor/preact.js";
import { useEffect, useRef, useState } from "./vendor/hooks.js";
import htm from "./vendor/htm.js";
import { capital, curl } from "./format.js";
import { send } from "./live.js";
import { token } from "./token.js";

export const html = htm.bind(h);

const REORDER_MS = 5000;
/** On a phone, each row of a table with more columns becomes a block of labelled cells. */
const MAX_NARROW_COLUMNS = 3;

/** The page's title, which states the answer, and a sentence of context. */
export function Heading({ title, lead, children }) {
  useEffect(() => void (document.title = `${title} · Troupe`), [title]);
  return html`<div class="heading">
    <div><h1>${title}</h1><p>${lead}</p></div>
    <div class="row">${children}</div>
  </div>`;
}

export const Card = ({ title, note, footer, kind = "", children }) => html`<section class="card ${kind}">
  ${title && html`<header><h2>${title}</h2><div>${note}</div></header>`}
  ${children}
  ${footer && html`<footer>${footer}</footer>`}
</section>`;

export const Problem = ({ problem }) =>
  problem && html`<p class="trouble" role="alert">
    ✕ ${problem.title}. ${problem.detail && `${capital(problem.detail)}. `}
    ${problem.code && html`<a href="/docs/errors/${problem.code}">${problem.code}</a>`}
  </p>`;

/** Stands in for data that has not arrived, or cannot. */
export const Pending = ({ of }) =>
  html`<div class="body">${of.problem ? html`<${Problem} problem=${of.problem} />` : html`<div class="loading" aria-busy="true" />`}</div>`;

/** Shows the parts of a text that stand between backticks as code. */
export const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? html`<code>${part}</code>` : part));

export const Facts = ({ facts, prose }) => html`<dl class="facts ${prose && "prose"}">
  ${facts.filter((fact) => fact?.[1] != null).map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
</dl>`;

/** Buttons of which one is pressed. `options` maps values to labels. */
export const Choice = ({ label, options, value, onChange }) => html`<div class="choice" role="group" aria-label=${label}>
  ${Object.entries(options).map(
    ([key, text]) => html`<button aria-pressed=${String(key === value)} onClick=${() => onChange(key)}>${text}</button>`,
  )}
</div>`;

/** A text field that reports its value on Enter. */
export const Field = ({ label, value = "", onEnter }) =>
  html`<input key=${value} type="search" aria-label=${label} placeholder=${label} defaultValue=${value}
    onKeyDown=${(event) => event.key === "Enter" && onEnter(event.target.value)} />`;

/** Keeps the order of rows for a few seconds, and for as long as `element` has the pointer or focus. */
function useSteadyOrder(rows, id, element) {
  const order = useRef({ at: 0 });
  if (!id || !rows?.length) return rows;
  if (!order.current.at || (Date.now() - order.current.at > REORDER_MS && !element.current?.matches(":hover, :focus-within"))) {
    order.current = { at: Date.now(), ranks: new Map(rows.map((row, rank) => [id(row), rank])) };
  }
  const rank = (row) => order.current.ranks.get(id(row)) ?? rows.length;
  return rows.toSorted((a, b) => rank(a) - rank(b));
}

/**
 * A table of `rows`, or a grey block until `source` has delivered them. A column is its title, a
 * function that renders a row's cell, and an optional class.
 */
export function Table({ source = {}, rows, columns, empty, mark, steadyBy, limit }) {
  const element = useRef();
  const shown = useSteadyOrder(rows, steadyBy, element)?.slice(0, limit);
  if (!shown) return html`<${Pending} of=${source} />`;
  if (!shown.length) return html`<div class="body soft">${empty}</div>`;
  return html`<div class="scroll"><table ref=${element} class=${columns.length > MAX_NARROW_COLUMNS ? "stacks" : ""}>
    <thead><tr>${columns.map(([title, , kind]) => (title ? html`<th scope="col" class=${kind}>${title}</th>` : html`<td class="untitled" />`))}</tr></thead>
    <tbody>${shown.map(
      (row) => html`<tr key=${steadyBy?.(row)} class=${mark?.(row) || ""}>
        ${columns.map(([title, cell, kind]) => html`<td class=${kind} data-title=${typeof title === "string" ? title : ""}>${cell(row)}</td>`)}
      </tr>`,
    )}</tbody>
  </table></div>`;
}

/** Returns whether the page is laid out for a phone, as in style.css. */
export const isNarrow = () => innerWidth < 700;

export const percent = (part, whole) => `${Math.max(0, Math.min(100, (100 * part) / (whole || 1)))}%`;

/** A bar beside a figure that says the same. */
export const Bar = ({ value, max, fill = "idle", width = 72 }) => html`<svg width=${width} height="8" aria-hidden="true">
  <rect class="fill-track" width="100%" height="8" rx="1" />
  ${value > 0 && html`<rect class="fill-${fill}" width=${percent(value, max)} height="8" rx="1" />`}
</svg>`;

/** Explains fills. `items` are pairs of a class and its meaning. */
export const Legend = ({ items }) => html`<ul class="legend">
  ${items.map(([fill, text]) => html`<li><svg width="11" height="11" aria-hidden="true"><rect class=${fill} x=".5" y=".5" width="10" height="10" rx="1" /></svg>${text}</li>`)}
</ul>`;

export function Curl({ request }) {
  const line = curl(location.origin, request, Boolean(token));
  const [copied, setCopied] = useState();
  const copy = () => navigator.clipboard.writeText(line).then(() => setCopied(line), () => {});
  return html`<div class="row">
    <pre class="grow">${line}</pre>
    ${navigator.clipboard && html`<button type="button" data-copy onClick=${copy}>${copied === line ? "Copied" : "Copy"}</button>`}
  </div>`;
}

export function Dialog({ title, onClose, children }) {
  const element = useRef();
  useEffect(() => element.current.showModal(), []);
  return html`<dialog ref=${element} aria-label=${title} onClose=${onClose}>
    <div class="stack tight"><h2>${title}</h2>${children}</div>
  </dialog>`;
}

/** A button that changes something. It first shows the request as a curl line. */
export function Action({ label, title = label, request, primary, onDone }) {
  // The page goes on changing behind the dialog, but the request must stay the one that was shown.
  const [asked, setAsked] = useState();
  const run = async () => {
    setAsked({ ...asked, isBusy: true });
    const { problem, data } = await send(asked.request);
    setAsked(problem && { ...asked, problem });
    if (!problem) onDone?.(data);
  };
  return html`<button class=${primary && "primary"} aria-label=${title} onClick=${() => setAsked({ title, request })}>${label}</button>
    ${asked && html`<${Dialog} title=${asked.title} onClose=${() => setAsked()}>
      <${Curl} request=${asked.request} />
      <${Problem} problem=${asked.problem} />
      <div class="row">
        <button class="primary" disabled=${asked.isBusy} onClick=${run}>Send the request</button>
        <button onClick=${() => setAsked()}>Cancel</button>
      </div>
    <//>`}`;
}

export const regionLink = (id) => html`<a href="#/region/${id}">${id}</a>`;
