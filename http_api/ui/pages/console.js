// Sends any request, while showing its curl line.
import { useState } from "../vendor/hooks.js";
import { indented, isDocument } from "../json.js";
import { send } from "../live.js";
import { Card, Curl, Problem, html } from "../parts.js";
import { traceOf } from "../row.js";

const MAX_SHOWN_CHARS = 20_000;
const METHODS = ["GET", "PUT", "POST", "PATCH", "DELETE"];
const FIRST_KEY = { method: "PUT", path: "/v1/kv/keys/hello", body: "world", isExample: true, isTraced: true };
const A_READ = { method: "GET", path: "/v1/kv/scan?limit=3", body: "", isTraced: true };

/** Proposes a write only while the key space `isEmpty`. */
export function Console({ isEmpty, onWrite }) {
  const [edited, setDraft] = useState(null);
  const [reply, setReply] = useState(null);
  const draft = edited ?? (isEmpty ? FIRST_KEY : A_READ);
  const hasBody = !["GET", "DELETE"].includes(draft.method);
  const request = { method: draft.method, path: `/${draft.path.replace(/^[/\\]+/, "")}`, body: hasBody ? draft.body : "", headers: draft.isTraced ? { "Kv-Trace": "1" } : {} };
  // The example's value must not follow the user to another key.
  const edit = (field) => (event) => setDraft({ ...draft, ...(draft.isExample && { body: "", isExample: false }), [field]: event.target.value });
  const trace = reply && traceOf(reply);
  const submit = async (event) => {
    event.preventDefault();
    setDraft(draft);
    setReply(await send(request));
    if (request.method !== "GET") onWrite();
  };
  return html`<${Card} title="Send a request" note=${html`<a href="/docs/">API reference</a>`}>
    <form class="body stack tight" onSubmit=${submit}>
      <div class="row">
        <select aria-label="Method" value=${draft.method} onChange=${edit("method")}>${METHODS.map((method) => html`<option>${method}</option>`)}</select>
        <input class="grow" aria-label="Path" value=${draft.path} onInput=${edit("path")} spellcheck=${false} />
      </div>
      ${hasBody && html`<textarea aria-label="Body" rows="3" value=${draft.body} onInput=${edit("body")} />`}
      <${Curl} request=${request} />
      <div class="row">
        <button class="primary">Send</button>
        <label class="row grow"><input type="checkbox" checked=${draft.isTraced} onChange=${(event) => setDraft({ ...draft, isTraced: event.target.checked })} />Trace it</label>
        ${reply?.status && html`<span role="status">Status ${reply.status}${trace && html`. <a href="#/trace/${trace}">Open its trace</a>`}</span>`}
      </div>
      <${Problem} problem=${reply?.problem} />
      ${reply?.text && html`<pre tabindex="0" aria-label="Response">${reply.text.length < MAX_SHOWN_CHARS && isDocument(reply.text) ? indented(reply.text) : reply.text.slice(0, MAX_SHOWN_CHARS)}</pre>`}
    </form>
  <//>`;
}
