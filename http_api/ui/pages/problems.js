// The cluster's problems, each with its next step and a link to its cause. The node decides what is one.
import { capital, plural } from "../format.js";
import { Card, html, withCode } from "../parts.js";

const SHOWN = 20;
/** What the link to each page says. */
const LINKS = {
  actors: "See the actors", geo: "See the geography", jobs: "See the job", logs: "See the log", region: "See the Region",
  regions: "See the Regions", traces: "See slow requests", transactions: "See who holds it",
};

function Item({ problem: { kind, severity, title, why, error, next_step, page } }) {
  const [hash, name] = page?.match(/#\/([a-z]+).*/) ?? [];
  return html`<li data-kind=${kind}>
    <div class="grow stack tight">
      <h3><span class="trouble">${severity === "critical" ? "✕ Critical" : "▲ Warning"}</span> ${title}</h3>
      <p class="soft">${withCode(why)}</p>
      ${error && html`<code>${error}</code>`}
      <p><b>Next:</b> ${withCode(next_step)}</p>
    </div>
    ${hash && html`<a class="button" href=${hash}>${LINKS[name] ?? "See the cause"}</a>`}
  </li>`;
}

/** Shows the response of `/v1/problems`, unless all is well. */
export function Problems({ items, unchecked }) {
  if (!items.length && !unchecked.length) return null;
  const reasons = [...Map.groupBy(unchecked, (it) => it.why)].slice(0, SHOWN);
  return html`<${Card} kind="finding" title=${items.length ? plural(items.length, "problem") : "Some checks could not be made"}
    note=${items.length > SHOWN && `The ${SHOWN} most urgent`}
    footer=${reasons.length > 0 && reasons.map(([why, same]) => html`<p>Not checked: ${same.map((it) => it.what).join(", ")}. ${capital(why)}.</p>`)}>
    <ul class="problems">${items.slice(0, SHOWN).map((problem) => html`<${Item} problem=${problem} />`)}</ul>
  <//>`;
}
