// Are the backups, restores, feeds and flashbacks getting on? If not, why?
import { useState } from "../vendor/hooks.js";
import { capital, count, duration, keyName, plural, range, ranked, size, time } from "../format.js";
import { useFetch, usePoll } from "../live.js";
import { Action, Bar, Card, Facts, Heading, Pending, Problem, Table, html, withCode } from "../parts.js";
import { change, link } from "../route.js";

const POLL_MS = 2000;

const isFailing = (job) => job.state === "failed" || (job.state === "running" && Boolean(job.error));
const state = (job) => (isFailing(job) ? html`<b class="trouble">▲ ${job.state === "failed" ? "Failed" : "Failing"}</b>` : capital(job.state));
const lag = (job) => (job.lag_ms == null ? null : duration(job.lag_ms));

/** Another program, such as TiCDC, runs and controls such a job. */
const isForeign = (job) => job.node === 0;

function progress(job) {
  const { rows, bytes, total_bytes } = job;
  if (isForeign(job)) return "–";
  if (!total_bytes) return `${plural(rows, "row")}, ${size(bytes)}`;
  return html`<${Bar} value=${bytes} max=${total_bytes} fill="work" /> ${size(bytes)} of ${size(total_bytes)}`;
}

function Actions({ job, onChange }) {
  const path = `/v1/jobs/${job.name}`;
  const action = (label, request, next) => html`<${Action} key=${label} label=${label} title="${label} ${job.name}" request=${request} onDone=${() => onChange(next)} />`;
  const control = (label) => action(label, { method: "POST", path: `${path}/${label.toLowerCase()}` }, job.name);
  return html`<div class="row">
    ${job.state === "running" && control("Pause")}
    ${["paused", "failed"].includes(job.state) && control("Resume")}
    ${job.state === "running" && job.lag_ms != null && control("Finish")}
    ${action("Delete", { method: "DELETE", path }, null)}
  </div>`;
}

/** Only the response for a single job says which nodes share it, and what a restore has left out. */
function Job({ job, onChange }) {
  const { nodes, restored, skipped } = useFetch(`/v1/jobs/${job.name}`, job.state).data ?? {};
  return html`<${Card} kind=${isFailing(job) ? "finding" : ""} title="${capital(job.kind)} ${job.name}" note=${state(job)}
    footer=${!isForeign(job) && "Deleting a job stops it. The files and keys that it has written remain."}>
    <div class="body stack">
      ${job.error && html`<pre class="trouble">${job.error}</pre>`}
      <${Facts} prose facts=${[
        [["restore", "verify"].includes(job.kind) ? "From" : "To", job.location && html`<code>${job.location}</code>`],
        ["Keys", job.ranges.length ? job.ranges.map((it) => html`<div><code>${range(it)}</code></div>`) : null],
        [isForeign(job) ? "Starts at" : "Created", time(job.created.time)],
        ["Runs on", isForeign(job) ? null : `node ${job.node}${nodes ? `, with rows shared by ${nodes.map((id) => `node ${id}`).join(", ")}` : ""}`],
        ["Copied", isForeign(job) ? null : html`${progress(job)}, in ${plural(job.batches, "batch", "batches")}`],
        ["Next key", job.next_key && html`<code>${keyName(job.next_key)}</code>`],
        ["Complete up to", job.resolved && time(job.resolved.time)],
        ["Lag", lag(job)],
        ["Restored", restored && Object.entries(restored).map(([kind, number]) => `${kind}: ${count(number)}`).join(", ")],
        ["Left out", skipped?.length ? skipped.map((text) => html`<div>${text}</div>`) : null],
        ["Note", job.note && withCode(capital(job.note))],
      ]} />
      ${!isForeign(job) && html`<${Actions} job=${job} onChange=${onChange} />`}
    </div>
  <//>`;
}

function summary(jobs) {
  const [failing, running] = [jobs.filter(isFailing), jobs.filter((job) => job.state === "running")];
  if (failing.length) return `${plural(failing.length, "job needs", "jobs need")} attention`;
  return running.length ? `${plural(running.length, "job is", "jobs are")} running` : "No job is running";
}

export function Jobs({ params }) {
  const [version, setVersion] = useState(0);
  const source = usePoll("/v1/jobs", POLL_MS, version);
  const lead = source.status === 403 ? "Only administrators may see jobs." : "Backups, restores, feeds and flashbacks run in the background, and continue after a restart.";
  if (!source.data) return html`<${Heading} title="Jobs" lead=${lead} /><${Card}><${Pending} of=${source} /><//>`;
  const jobs = ranked(source.data.items.toReversed(), (job) => Number(isFailing(job)) + Number(job.state !== "done"));
  const chosen = params.job ? jobs.find((job) => job.name === params.job) : jobs[0];
  const onChange = (job) => {
    change({ job });
    setVersion((version) => version + 1);
  };
  return html`
    <${Heading} title=${summary(jobs)} lead=${lead} />
    <${Problem} problem=${source.problem} />
    ${chosen && html`<${Job} key=${chosen.name} job=${chosen} onChange=${onChange} />`}
    ${params.job && !chosen && html`<${Card}><p class="body">There is no job called <code>${params.job}</code>. It may have been deleted.</p><//>`}
    <${Card} title="All jobs" note=${jobs.length > 1 && "Those in trouble first, then the newest"}>
      <${Table} rows=${jobs} mark=${(job) => (job === chosen ? "chosen" : isFailing(job) && "troubled")}
        empty=${html`There are no jobs. Start one with <code>troupe backup create</code> or <code>troupe feed</code>.`} columns=${[
        ["Name", (job) => html`<a href=${link("jobs", { job: job.name })} onClick=${() => scrollTo(0, 0)}>${job.name}</a>`, "nowrap"],
        ["Kind", (job) => job.kind],
        ["State", state, "nowrap"],
        ["Progress", progress, "nowrap"],
        ["Lag", (job) => lag(job) ?? "–", "number"],
        ["Node", (job) => job.node || "–", "number"],
        ["Created", (job) => time(job.created.time), "nowrap"],
      ]} />
    <//>`;
}
