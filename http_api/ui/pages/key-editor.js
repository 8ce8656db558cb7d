// Edits a value. The draft is kept until it is saved or discarded, whatever happens to the key meanwhile.
import { useEffect, useMemo, useRef } from "../vendor/hooks.js";
import { areEqual } from "../binary.js";
import { duration, time } from "../format.js";
import { Choice, Curl, Problem, html } from "../parts.js";
import { afterAttempt, forCurl, isUnknown, putRequest, saveRow } from "../row.js";
import { MODES, Value, fromEditor, hasLayout, modeOf, toEditor } from "./key-value.js";

/** A browser's text area is too slow for more. */
export const MAX_EDITED_BYTES = 1 << 20;

/** Returns the fields of a draft whose text stands for exactly `value`, until somebody types. */
const showing = (value, mode) => ({ untouched: value, mode, text: toEditor(value, mode), keepsLayout: hasLayout(value) });

/** Returns a draft that replaces the row `base` with `value`. */
export const draftOf = (base, value) => ({ base, ttl: "", ...showing(value, modeOf(value)) });

/** Says whether a failed write may have taken effect. `done` is what it was meant to do to the key. */
export const WriteProblem = ({ problem, done }) => problem && html`<${Problem} problem=${problem} />
  <p><b>${isUnknown(problem) ? `It is unknown whether the key was ${done}. Trying again is safe, because the version is checked.` : `The key was not ${done}.`}</b></p>`;

function Conflict({ base, current, value, onReplace }) {
  const element = useRef();
  useEffect(() => element.current.focus(), [current]);
  const when = current.committedAt ? ` at ${time(current.committedAt)}` : "";
  const isSame = current.value && value && areEqual(current.value, value);
  const what = !current.value ? "The key was deleted or has expired since you opened it."
    : isSame ? `The key was written${when}, and already has your value.`
    : base.value ? `The key was changed${when}, after you opened it.` : "This key exists already.";
  return html`<div class="conflict stack tight" role="alert" tabindex="-1" ref=${element}>
    <p><b>✕ ${what}</b> ${!isSame && "Your edit has not replaced it, and is still above."}</p>
    ${current.value && !isSame && html`<${Value} value=${current.value} label="Current value" />`}
    <div><button onClick=${onReplace}>${current.value ? "Replace it with my edit" : "Create it again"}</button></div>
  </div>`;
}

/** `name` is the key, or null while it is not valid. `children` come first. */
export function Editor({ space, name, draft, update, onSaved, onClose, children }) {
  const { mode, text, untouched, keepsLayout, conflict, isBusy } = draft;
  const { value, error } = useMemo(() => (untouched ? { value: untouched } : fromEditor(text, mode, keepsLayout)), [untouched, text, mode, keepsLayout]);
  const [row, ttl] = [conflict ?? draft.base, draft.ttl.trim()];
  const edit = (change) => update({ ...change, isUnfinished: true, mistake: null });
  const switchTo = (next) => {
    if (!untouched && mode !== "hex" && next !== "hex") return update({ mode: next, mistake: null });
    if (error) return update({ mistake: error });
    if (toEditor(value, next) !== null) return update({ ...showing(value, next), mistake: null });
    // Text that is not JSON yet may become it.
    if (next === "json" && mode === "text") return update({ mode: next, untouched: null, mistake: null });
    update({ mistake: `These bytes cannot be edited as ${next === "json" ? "JSON" : "text"}` });
  };
  const save = async (base) => {
    if (isBusy) return;
    if (error || !name) return update({ mistake: error ?? "Give a key, as text or as pairs of hexadecimal digits" });
    update({ base, isBusy: true, isUnfinished: true, conflict: null, problem: null, mistake: null });
    const { conflict, problem, trace } = await saveRow(space, name, base, value, ttl);
    if (conflict || problem) return update({ isBusy: false, conflict, problem: afterAttempt(draft.problem, problem) });
    update(null);
    onSaved(trace);
  };
  return html`<div class="stack tight">
    ${children}
    <div class="row">
      <${Choice} label="Edit as" options=${MODES} value=${mode} onChange=${switchTo} />
      <span class="soft">${mode === "json" && !keepsLayout ? "Saved on one line. Numbers and the order of fields stay as typed." : ""}</span>
    </div>
    <textarea aria-label="Value" rows=${Math.min(20, Math.max(6, text.split("\n", 20).length + 1))} spellcheck=${false} readOnly=${isBusy} value=${text}
      onInput=${(event) => edit({ text: event.target.value, untouched: null })} />
    <div class="fields"><label>Time to live, such as 30m, or none
      <input value=${draft.ttl} readOnly=${isBusy} onInput=${(event) => edit({ ttl: event.target.value })}
        placeholder=${row.ttlMs == null ? "none" : `Keeps its expiry, in about ${duration(row.ttlMs)}`} />
    </label></div>
    ${row.lease && html`<p class="soft">The key stays attached to lease ${row.lease}.</p>`}
    ${row.leaseProblem && html`<p>▲ Saving detaches the key from any lease. Its lease could not be looked up: ${row.leaseProblem}.</p>`}
    ${name && value && html`<details><summary>The same with curl</summary><${Curl} request=${forCurl(putRequest(space, name, row, value, ttl))} /></details>`}
    <${Problem} problem=${draft.mistake && { title: draft.mistake }} />
    <${WriteProblem} problem=${draft.problem} done="saved" />
    ${conflict && html`<${Conflict} base=${draft.base} current=${conflict} value=${value} onReplace=${() => save(conflict)} />`}
    <div class="row">
      <button class="primary" disabled=${Boolean(conflict)} onClick=${() => save(draft.base)}>${isBusy ? "Saving…" : "Save"}</button>
      <button disabled=${isBusy} onClick=${() => (update(null), onClose())}>${draft.isUnfinished ? "Discard my edit" : "Cancel"}</button>
    </div>
  </div>`;
}
