// One key: its value, and the ways to change, create and delete it.
import { useEffect, useRef, useState } from "../vendor/hooks.js";
import { fromHex, keyText, keyToApi, toHex, utf8 } from "../binary.js";
import { duration, keyName, size, time } from "../format.js";
import { useKept } from "../kept.js";
import { send } from "../live.js";
import { Card, Curl, Dialog, Facts, Pending, html } from "../parts.js";
import { saveFile } from "../result-file.js";
import { changed } from "../route.js";
import { afterAttempt, deleteRequest, readRow, traceOf } from "../row.js";
import { Editor, MAX_EDITED_BYTES, WriteProblem, draftOf } from "./key-editor.js";
import { History } from "./key-history.js";
import { Value } from "./key-value.js";

const EMPTY = new Uint8Array();

const Done = ({ text, trace, children }) => html`<p role="status">${text}${children}. ${trace && html`<a href="#/trace/${trace}">Open its trace</a>`}</p>`;

/** `onClose` gets the reply if the key was deleted. */
function Delete({ request, onClose }) {
  const [{ problem, isBusy }, setState] = useState({ problem: null, isBusy: false });
  const isChanged = problem?.code === "CAS_MISMATCH";
  const run = async () => {
    setState({ isBusy: true });
    const reply = await send(request);
    if (reply.problem) setState({ problem: afterAttempt(problem, reply.problem), isBusy: false });
    else onClose(reply);
  };
  return html`<${Dialog} title="Delete this key?" onClose=${() => onClose()}>
    <${Curl} request=${request} />
    ${isChanged ? html`<p class="trouble" role="alert">✕ The key was changed or deleted after you opened it, so this request deleted nothing.</p>` : html`<${WriteProblem} problem=${problem} done="deleted" />`}
    <div class="row">
      <button class="primary" disabled=${isBusy || isChanged} onClick=${run}>Delete it</button>
      <button onClick=${() => onClose()}>${problem ? "Show the key as it is now" : "Cancel"}</button>
    </div>
  <//>`;
}

const RowFacts = ({ space, row }) => html`<${Facts} facts=${[
  [space === "kv" ? "Version" : "Etag", html`<code>${row.version}</code>`],
  ["Written", row.committedAt && time(row.committedAt)],
  ["Size", size(row.value.length)],
  ["Expires in", row.ttlMs == null ? null : duration(row.ttlMs)],
  ["Lease", row.lease && html`<code>${row.lease}</code>`],
]} />`;

export function Key({ space, name, close, onWrite }) {
  const [draft, update] = useKept(`${space} ${toHex(name)}`);
  const [{ reads, done }, setStep] = useState({ reads: 0, done: null });
  const [reply, setReply] = useState({});
  const [isDeleting, setDeleting] = useState(false);
  const element = useRef();
  useEffect(() => {
    let isWanted = true;
    readRow(space, name).then((reply) => isWanted && setReply(reply));
    return () => (isWanted = false);
  }, [reads]);
  const isEditing = Boolean(draft);
  useEffect(() => element.current.querySelector("textarea")?.focus(), [isEditing]);
  // An attempt that failed may have changed the key too, so every way out reads it again.
  const finish = (done) => {
    setReply({});
    setDeleting(false);
    setStep((step) => ({ reads: step.reads + 1, done }));
    onWrite();
    element.current?.closest(".panel").focus();
  };
  const { row } = reply;
  const edit = (value) => update(draftOf(row, value));
  const view = () => (row.value ? html`
    <${Value} value=${row.value} label="Value" />
    <${RowFacts} space=${space} row=${row} />
    <div class="row">
      ${row.value.length <= MAX_EDITED_BYTES && html`<button class="primary" onClick=${() => edit(row.value)}>Edit</button>`}
      <button onClick=${() => saveFile(new Blob([row.value]), "value.bin")}>Download</button>
      <button onClick=${() => setDeleting(true)}>Delete</button>
      ${row.value.length > MAX_EDITED_BYTES && html`<span class="soft">A value above ${size(MAX_EDITED_BYTES)} cannot be edited here.</span>`}
    </div>` : html`<p class="soft">This key does not exist.</p><div><button onClick=${() => edit(EMPTY)}>Create it</button></div>`);
  return html`
    <${Card} title="Key" note=${close}>
      <div class="body stack tight" ref=${element}>
        <code class="key-name">${keyName(keyToApi(name), Infinity)}</code>
        ${done && !draft && html`<${Done} ...${done} />`}
        ${draft ? html`<${Editor} space=${space} name=${name} draft=${draft} update=${update} onSaved=${(trace) => finish({ text: "Saved", trace })} onClose=${() => finish(null)} />`
          : row ? view() : html`<${Pending} of=${reply} />`}
      </div>
    <//>
    ${space === "kv" && html`<${History} key=${reads} name=${name} onRestore=${row && !draft && edit} />`}
    ${isDeleting && html`<${Delete} request=${deleteRequest(space, name, row)} onClose=${(reply) => finish(reply && { text: "Deleted", trace: traceOf(reply) })} />`}`;
}

/** Creates keys one after another, starting their names with `prefix`. */
export function NewKey({ space, prefix, close, linkTo, onWrite }) {
  const [kept, keep] = useKept(`${space} new`);
  const [created, setCreated] = useState(null);
  const isBinary = keyText(prefix) === null;
  const draft = kept ?? { ...draftOf({}, EMPTY), name: isBinary ? toHex(prefix) : keyText(prefix), isHex: isBinary };
  // Nothing is kept until the first change.
  const update = (change) => keep(change && { ...(kept ? {} : draft), ...change });
  const typed = draft.isHex ? fromHex(draft.name) : utf8(draft.name);
  const name = typed?.length ? typed : null;
  // A conflict, and the version that it revealed, belong to the previous name.
  const rename = (change) => update({ ...change, base: {}, conflict: null, problem: null, mistake: null });
  const onSaved = (trace) => {
    setCreated({ name, trace });
    onWrite();
  };
  return html`<${Card} title="New key" note=${close}><div class="body stack tight">
    ${created && html`<${Done} text="Saved " trace=${created.trace}><a href=${linkTo(created.name)}><code>${keyName(keyToApi(created.name))}</code></a><//>`}
    <${Editor} space=${space} name=${name} draft=${draft} update=${update} onSaved=${onSaved} onClose=${() => (location.hash = changed({ panel: null }))}>
      <div class="row">
        <input class="grow" aria-label="Key" placeholder="Key" spellcheck=${false} readOnly=${draft.isBusy} value=${draft.name} onInput=${(event) => rename({ name: event.target.value })} />
        <label class="row"><input type="checkbox" checked=${draft.isHex} disabled=${draft.isBusy} onChange=${(event) => rename({ isHex: event.target.checked })} />The key is in hex</label>
      </div>
    <//>
  </div><//>`;
}
