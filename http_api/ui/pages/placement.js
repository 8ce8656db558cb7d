// What does PD move, why, and by which rules?
import { capital, count, duration, plural, range, sum, time, words } from "../format.js";
import { useTopic } from "../live.js";
import { Action, Card, Heading, Table, html, percent, regionLink } from "../parts.js";

const SHOWN = 12;

function describe({ kind, store, from, to, keys, with: other }) {
  const texts = {
    "add-peer": `Add a replica on Store ${store}`,
    "add-learner": `Add a learner on Store ${store}`,
    "remove-peer": `Remove the replica on Store ${store}`,
    "move-peer": `Move a replica from Store ${from} to ${to}`,
    "transfer-leader": `Move the leader to Store ${store}`,
    split: `Split at ${plural(keys?.length, "key")}`,
    merge: `Absorb Region ${other}`,
  };
  return texts[kind] ?? "Finish a change of members";
}

function state({ state, steps, reason }) {
  if (state === "running") return `Step ${Math.min(steps.filter((step) => step.done).length + 1, steps.length)} of ${steps.length}`;
  return state === "succeeded" ? "Done" : html`<span class="trouble" title=${reason}>✕ ${capital(words(state))}</span>`;
}

/** Operators, each with a bar on a common time axis that ends now. */
export function Operators({ topic }) {
  const operators = topic.data?.items;
  const period = (it) => [new Date(it.started_at).getTime(), it.state === "running" ? Date.now() : new Date(it.ended_at ?? it.started_at).getTime()];
  const first = Math.min(...(operators ?? []).map((it) => period(it)[0]));
  const length = Date.now() - first;
  const bar = (it) => {
    const [from, to] = period(it);
    const width = Math.max(to - from, length / 60);
    return html`<svg width="160" height="8" aria-hidden="true"><rect class="fill-track" width="100%" height="8" />
      <rect class="fill-${{ running: "work", succeeded: "idle" }[it.state] ?? "trouble"}" x=${percent(Math.min(from - first, length - width), length)} width=${percent(width, length)} height="8" /></svg>`;
  };
  return html`<${Table} source=${topic} rows=${operators} empty="PD has changed nothing recently." columns=${[
    ["Started", (it) => time(it.started_at), "nowrap"],
    ["Region", (it) => regionLink(it.region)],
    ["Change", (it) => html`${describe(it.request)}<div class="soft small">${it.origin}${it.purpose && `: ${it.purpose}`}${it.reason && `; ${it.reason}`}</div>`],
    [`The last ${duration(length)}`, bar],
    ["Took", (it) => duration(period(it)[1] - period(it)[0]), "number"],
    ["State", state, "nowrap"],
    ["", (it) => it.state === "running" && html`<${Action} key=${it.id} label="Cancel" title="Cancel operator ${it.id}" request=${{ method: "DELETE", path: `/v1/operators/${it.id}` }} />`],
  ]} />`;
}

function toggle({ name, state }) {
  const path = `/v1/schedulers/${name}`;
  return state === "on"
    ? html`<${Action} label="Pause" title="Pause ${name} for 10 minutes" request=${{ method: "POST", path: `${path}/pause?for=10m` }} />`
    : html`<${Action} label="Switch on" title="Switch ${name} on" request=${{ method: "PUT", path, body: '{"enabled":true}' }} />`;
}

const replicas = (rule) => rule.replicas.map(({ count, role, constraints }) => `${plural(count, role ?? "voter")}${constraints.length ? ` (${constraints.join(", ")})` : ""}`).join(", ");

export function Placement() {
  const [operators, schedulers, rules] = [useTopic(`operators?limit=${SHOWN}`), useTopic("schedulers"), useTopic("placement/rules")];
  const running = Math.max(sum(schedulers.data?.items ?? [], (it) => it.running), sum(operators.data?.items ?? [], (it) => it.state === "running"));
  const title = operators.problem ? "Nothing can be moved until PD responds" : running ? `PD is changing ${plural(running, "Region")}` : operators.data ? "No Regions are moving" : "Placement";
  return html`
    <${Heading} title=${title} lead="The Placement Driver's schedulers compare the cluster with its rules. Each change that they make is an operator." />
    <${Card} title="Operators" note="Newest first"><${Operators} topic=${operators} /><//>
    <${Card} title="Schedulers" note="Most urgent first">
      <${Table} source=${schedulers} rows=${schedulers.data?.items} columns=${[
        ["Name", (it) => html`<span title=${it.about}>${it.name}</span>`, "nowrap"],
        ["State", (it) => (it.paused_until ? `Paused until ${time(it.paused_until)}` : capital(it.state)), "nowrap"],
        ["Why it did or did not act", (it) => html`<span class=${it.verdict === "nothing to do" && "soft"}>${capital(it.verdict)}</span>`],
        ["Running", (it) => count(it.running), "number"],
        ["Done", (it) => count(it.succeeded), "number"],
        ["Failed", (it) => count(it.failed), "number"],
        ["", toggle, "number"],
      ]} />
    <//>
    <${Card} title="Rules">
      <${Table} source=${rules} rows=${rules.data?.items} limit="100" columns=${[
        ["Name", (it) => it.name],
        ["Applies to", (it) => (it.range.space === "all" ? "all keys" : range(it.range))],
        ["Replicas", replicas],
        ["Isolated by", (it) => it.isolation ?? "–"],
        ["Leaders", (it) => it.leaders.join(", ") || "anywhere"],
        ["Priority", (it) => it.priority, "number"],
      ]} />
    <//>`;
}
