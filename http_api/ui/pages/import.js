// Imports a file: first a dry run that shows what the node makes of it, then the real one.
import { useEffect, useRef } from "../vendor/hooks.js";
import { capital, count, distinctKeys, plural, size } from "../format.js";
import { syntaxError } from "../json.js";
import { useKept } from "../kept.js";
import { Card, Curl, Problem, Table, html } from "../parts.js";
import { query } from "../route.js";
import { authorization } from "../token.js";
import { excerpt } from "./key-value.js";

/** Each parameter and its description. Errors name the parameters as the command line does, so the labels do too. */
const OPTIONS = [["key", "Field or column with the key"], ["prefix", "Put before every key"]];
const RARE_OPTIONS = [
  ["duplicates", "error or last"],
  ["encoding", "Such as windows-1252"],
  ["delimiter", "Between cells, or tab"],
  ["decimal", "point or comma"],
  ["text", "Columns that stay text"],
  ["columns", "Names, if there is no header"],
  ["array", "JSON field with the documents"],
];
const FORMATS = { documents: "JSON documents", csv: "a table", etcd: "a dump of etcd", consul: "a dump of Consul" };

/** Returns the last complete line of a response. A refusal is a single problem, without a line end. */
function lastLine({ responseText, status }) {
  const line = status >= 400 ? responseText : (responseText.split("\n").at(-2) ?? "");
  if (syntaxError(line)) return {};
  return status >= 400 ? { error: JSON.parse(line) } : JSON.parse(line);
}

/** Starts to send `file`, and returns a function that stops it. `fetch` cannot report the progress of an upload. */
function upload(path, file, onProgress, onEnd) {
  const request = new XMLHttpRequest();
  request.open("POST", path);
  Object.entries(authorization).forEach(([name, value]) => request.setRequestHeader(name, value));
  request.upload.onprogress = ({ loaded }) => onProgress({ sent: loaded });
  request.onprogress = () => onProgress({ rows: lastLine(request).rows });
  request.onloadend = () => onEnd(lastLine(request));
  request.send(file);
  return () => request.abort();
}

function Failure({ run: { end, isDry, isStopped } }) {
  const problem = end.error ?? (isStopped ? { title: "Stopped" } : { title: "The upload broke off", detail: "check that the node is up, and choose the file again if it has changed" });
  const effect = isDry || end.error?.outcome === "not_applied" ? "Nothing was written."
    : end.line ? `${plural(end.rows, "row")} ${end.rows === 1 ? "was" : "were"} written. The import stopped at line ${count(end.line)}, and ${end.exact ? "no later rows were written" : "it is unknown whether any later rows were written"}.`
    : "It is unknown how many rows were written.";
  return html`<${Problem} problem=${problem} /><p><b>${effect}</b></p>`;
}

function Success({ run: { end, isDry } }) {
  const rows = `${plural(end.rows, "row")} (${size(end.bytes)})`;
  return html`<div role="status" class="stack tight">
    <p><b>${isDry ? `${rows} would be written.` : `Imported ${rows}.`}</b> ${FORMATS[end.format] && `The file was read as ${FORMATS[end.format]}.`}</p>
    ${end.expired > 0 && html`<p>Note: Skipped ${plural(end.expired, "expired row")}.</p>`}
    ${end.notes?.map((note) => html`<p>Note: ${capital(note)}.</p>`)}
  </div>`;
}

function Preview({ rows }) {
  // Each key is told apart from its neighbours in sorted order, which need not be those in the file.
  const sorted = rows.toSorted((a, b) => (JSON.stringify(a.key) < JSON.stringify(b.key) ? -1 : 1));
  const names = distinctKeys(sorted.map((it) => it.key));
  return html`<${Card} title="The first rows"><${Table} rows=${rows} empty="The file has no rows." columns=${[
    ["Key", (it) => html`<code>${names[sorted.indexOf(it)]}</code>`],
    ["Value", (it) => (it.value == null ? html`<span class="soft">Too large to preview</span>` : html`<code class="soft">${excerpt(it.value)}</code>`)],
  ]} /><//>`;
}

export function Import({ space, prefix, close, onWrite }) {
  const [kept, update] = useKept(`${space} import`);
  const { file, run, sent, rows, options = { prefix } } = kept ?? {};
  const isRunning = Boolean(run && !run.end);
  const pathFor = (isDry) => `/v1/${space}/import${query({ ...options, dry_run: isDry ? "true" : null })}`;
  const latest = useRef();
  latest.current = isRunning;
  // The next import starts afresh, in the folder that is open then.
  useEffect(() => () => latest.current || update(null), []);
  const start = (file, isDry) => {
    const run = { isDry, isStopped: false };
    const abort = upload(pathFor(isDry), file, update, (end) => {
      update({ run: { ...run, end }, isUnfinished: false });
      if (!isDry) onWrite();
    });
    const stop = () => ((run.isStopped = true), abort());
    update({ file, options, run: { ...run, stop }, sent: 0, rows: 0, isUnfinished: !isDry });
  };
  const field = ([name, about]) => html`<label><span><code>--${name}</code> <span class="soft">${about}</span></span>
    <input spellcheck=${false} readOnly=${isRunning} value=${options[name] ?? ""} onInput=${(event) => update({ options: { ...options, [name]: event.target.value }, run: null })} />
  </label>`;
  const submit = (event) => {
    event.preventDefault();
    if (file && !isRunning) start(file, true);
  };
  const choose = ({ target: { files } }) => (files[0] ? start(files[0], true) : update({ file: null, run: null }));
  const isChecked = Boolean(run?.isDry && run.end?.done);
  return html`<${Card} title="Import a file into ${space}" note=${close}>
    <form class="body stack tight" onSubmit=${submit}>
      <p class="soft">CSV, TSV, JSON or JSON lines, an export, or a dump of etcd or Consul. An import is not atomic, and replaces keys that exist.</p>
      <div class="fields"><input type="file" aria-label="File" disabled=${isRunning} onChange=${choose} /></div>
      <div class="fields">${OPTIONS.map(field)}</div>
      <details><summary>More options</summary><div class="fields">${RARE_OPTIONS.map(field)}</div></details>
      ${file && html`<${Curl} request=${{ method: "POST", path: pathFor(false), file: file.name }} />`}
      <div class="row">
        <button class=${isChecked ? "" : "primary"} disabled=${!file}>Preview</button>
        <button type="button" class=${isChecked ? "primary" : ""} disabled=${!isChecked} onClick=${() => start(file, false)}>Import</button>
        ${isRunning && html`<button type="button" onClick=${run.stop}>Stop</button>`}
      </div>
      ${isRunning && html`<progress aria-label="Upload" max=${file.size || 1} value=${sent} />
        <p>${run.isDry ? "Checking" : "Importing"} ${file.name}: ${size(sent)} of ${size(file.size)} sent${rows > 0 ? `, ${plural(rows, "row")} written` : ""}.</p>`}
      ${run?.end && html`<${run.end.done ? Success : Failure} run=${run} />`}
    </form>
  <//>
  ${run?.end?.preview && html`<${Preview} rows=${run.end.preview} />`}`;
}
