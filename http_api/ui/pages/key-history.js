// The versions of a transactional key that garbage collection has left.
import { useMemo, useState } from "../vendor/hooks.js";
import { fromApi } from "../binary.js";
import { time } from "../format.js";
import { useFetch } from "../live.js";
import { Card, Table, html } from "../parts.js";
import { keyPath } from "../row.js";
import { MAX_EDITED_BYTES } from "./key-editor.js";
import { Value, excerpt } from "./key-value.js";

const PAGE = 10;

function Version({ version, onRestore }) {
  const value = useMemo(() => fromApi(version.value), [version]);
  return html`<div class="body stack tight">
    <p>Version <code>${version.version}</code></p>
    <${Value} value=${value} label="Old value" />
    ${onRestore && value.length <= MAX_EDITED_BYTES && html`<div><button onClick=${() => onRestore(value)}>Edit from this version</button></div>`}
  </div>`;
}

/** `onRestore` takes an old value, and is absent while there is a draft. */
export function History({ name, onRestore }) {
  const [{ cursor, first, chosen }, setView] = useState({ cursor: null, first: 0, chosen: null });
  const reply = useFetch(keyPath("/v1/kv/history", name, { cursor }));
  const { versions, lock, next_cursor: next } = reply.problem?.code === "KEY_NOT_FOUND" ? { versions: [], lock: null, next_cursor: null } : (reply.data ?? {});
  const writes = versions?.filter(({ kind }) => kind === "put" || kind === "delete");
  const older = writes?.length > first + PAGE ? { cursor, first: first + PAGE } : next && { cursor: next, first: 0 };
  const footer = html`<div class="row">
    ${(cursor || first > 0) && html`<button onClick=${() => setView({ cursor: null, first: 0 })}>Newest</button>`}
    ${older && html`<button onClick=${() => setView(older)}>Older</button>`}
    <span>Old versions are kept for <a href="#/settings?find=gc.life-time">gc.life-time</a>.</span>
  </div>`;
  const content = (it) => (it.kind === "delete" ? "Deleted" : it.value == null ? "No longer kept" : html`<code class="soft">${excerpt(it.value)}</code>`);
  return html`<${Card} title="History" footer=${footer}>
    ${lock && html`<p class="body">Transaction <a href="#/calls/${lock.start_ts}">${lock.start_ts}</a> has locked the key.</p>`}
    <${Table} source=${reply} rows=${writes?.slice(first, first + PAGE)} empty="No version is kept." mark=${(it) => it === chosen && "chosen"} columns=${[
      ["Written", (it) => time(it.committed_at), "nowrap"],
      ["Content", content],
      ["", (it) => it.value != null && html`<button aria-label="Show version ${it.version}" onClick=${() => setView({ cursor, first, chosen: it })}>Show</button>`, "number"],
    ]} />
    ${chosen && html`<${Version} version=${chosen} onRestore=${onRestore} />`}
  <//>`;
}
