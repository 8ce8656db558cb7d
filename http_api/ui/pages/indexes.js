// Which indexes are there, and can queries use them yet?
import { useState } from "../vendor/hooks.js";
import { capital, keyName, plural } from "../format.js";
import { usePoll } from "../live.js";
import { Action, Card, Curl, Heading, Problem, Table, html } from "../parts.js";

const POLL_MS = 2000;
const EXAMPLE = { method: "PUT", path: "/v1/indexes/by-city", body: '{"prefix":"user/","fields":["json.city"]}' };

const key = (it) => html`<code>${keyName(it)}</code>`;

function progress({ state, rows, duplicate }) {
  if (duplicate) return html`Two documents have the value <code>${duplicate.value}</code>: ${key(duplicate.keys[0])} and ${key(duplicate.keys[1])}. Change one, drop the index and create it again.`;
  return { building: `${plural(rows, "document")} so far`, ready: "Queries use it", dropping: "Its entries are being deleted" }[state];
}

function summary(indexes) {
  const number = (state) => indexes.filter((index) => index.state === state).length;
  if (number("failed")) return `${plural(number("failed"), "index", "indexes")} could not be built`;
  if (number("building")) return `${plural(number("building"), "index is", "indexes are")} being built`;
  return number("ready") ? `${plural(number("ready"), "index is", "indexes are")} ready` : "There are no indexes";
}

export function Indexes() {
  const [version, setVersion] = useState(0);
  const source = usePoll("/v1/indexes", POLL_MS, version);
  const indexes = source.data?.items;
  const drop = ({ name, state }) =>
    state !== "dropping" && html`<${Action} label="Drop" title="Drop ${name}" request=${{ method: "DELETE", path: `/v1/indexes/${name}` }} onDone=${() => setVersion(version + 1)} />`;
  return html`
    <${Heading} title=${indexes ? summary(indexes) : "Indexes"} lead="An index finds documents by their fields. You see those whose keys you may read." />
    <${Problem} problem=${indexes && source.problem} />
    <${Card}>
      <${Table} source=${source} rows=${indexes} mark=${(index) => index.state === "failed" && "troubled"}
        empty=${html`<div class="stack tight"><p>This creates one:</p><${Curl} request=${EXAMPLE} /></div>`} columns=${[
        ["Name", (index) => index.name, "nowrap"],
        ["Prefix", (index) => (index.prefix === "" ? "all keys" : html`<code class="value">${keyName(index.prefix, 200)}</code>`)],
        ["Fields", (index) => html`<code class="value">${index.fields.join(", ")}</code>`],
        ["Unique", (index) => (index.unique ? "yes" : "no")],
        ["State", (index) => (index.state === "failed" ? html`<b class="trouble">▲ Failed</b>` : capital(index.state)), "nowrap"],
        ["Progress", progress],
        ["", drop, "number"],
      ]} />
    <//>`;
}
