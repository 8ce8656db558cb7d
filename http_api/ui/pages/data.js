// Browses keys, and sends any request while showing its curl line.
import { useState } from "../vendor/hooks.js";
import { bytes, distinctKeys, encodeKey } from "../format.js";
import { send, useFetch } from "../live.js";
import { Card, Choice, Curl, Field, Heading, Problem, Table, html } from "../parts.js";
import { change, changed, query } from "../route.js";

const PAGE = 20;
const MAX_SHOWN_CHARS = 20_000;
const METHODS = ["GET", "PUT", "POST", "PATCH", "DELETE"];
const FIRST_KEY = { method: "PUT", path: "/v1/kv/keys/hello", body: "world" };

function pretty({ text = "", data, problem }) {
  // Parsing and printing would round large numbers in a value, so only short replies without any are indented.
  const isSafe = text.startsWith("{") && text.length < MAX_SHOWN_CHARS && !/[:,[]\s*-?[\d.]{16}/.test(text) && text.trim().split("\n").length === 1;
  return isSafe ? JSON.stringify(data ?? problem, null, 2) : text.slice(0, MAX_SHOWN_CHARS);
}

function Console({ draft, setDraft, reply, onSend }) {
  const hasBody = !["GET", "DELETE"].includes(draft.method);
  const request = { method: draft.method, path: `/${draft.path.replace(/^[/\\]+/, "")}`, body: hasBody ? draft.body : "", headers: draft.isTraced ? { "Kv-Trace": "1" } : {} };
  const edit = (field, property = "value") => (event) => setDraft({ ...draft, [field]: event.target[property] });
  const trace = reply?.headers?.get("kv-trace-url")?.split("/").at(-1);
  const submit = (event) => {
    event.preventDefault();
    onSend(request);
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
        <label class="row grow"><input type="checkbox" checked=${draft.isTraced} onChange=${edit("isTraced", "checked")} />Trace it</label>
        ${reply?.status && html`<span role="status">Status ${reply.status}${trace && html`. <a href="#/trace/${trace}">Open its trace</a>`}</span>`}
      </div>
      <${Problem} problem=${reply?.problem} />
      ${reply?.text && html`<pre tabindex="0" aria-label="Response">${pretty(reply)}</pre>`}
    </form>
  <//>`;
}

export function Data({ params: { prefix, cursor, space } }) {
  space = space === "raw" ? "raw" : "kv";
  const [draft, setDraft] = useState({ ...FIRST_KEY, isTraced: true });
  const [[reply, writes], setReply] = useState([null, 0]);
  const page = useFetch(`/v1/${space}/scan${query({ prefix, cursor, limit: PAGE })}`, writes);
  const run = async (request) => setReply([await send(request), writes + (request.method !== "GET")]);
  const open = ({ key }) => {
    // A browser would normalise the keys `.` and `..` in a path.
    const isPlain = typeof key === "string" && !/^\.\.?$/.test(key);
    const name = isPlain ? encodeKey(key) : `${encodeKey(key.b64 ? key : { b64: btoa(key) }).replaceAll("%", "")}?kenc=hex`;
    const request = { method: "GET", path: `/v1/${space}/keys/${name}` };
    setDraft({ ...draft, ...request });
    run(request);
  };
  const names = distinctKeys(page.data?.items?.map((it) => it.key) ?? []);
  const rows = page.data?.items?.map((it, at) => ({ ...it, name: names[at] }));
  const next = page.data?.next_cursor;
  return html`
    <${Heading} title=${prefix ? `Keys that start with ${prefix}` : "Browse and change your data"} lead="The kv space has transactions and versions. The raw space has neither, and is faster.">
      <${Choice} label="Key space" options=${{ kv: "kv", raw: "raw" }} value=${space} onChange=${(space) => change({ space, cursor: null })} />
      <${Field} label="Key prefix" value=${prefix} onEnter=${(prefix) => change({ prefix, cursor: null })} />
    <//>
    <div class="split halves">
      <${Card} title="Keys" footer=${(next || cursor) && html`<div class="row">${cursor && html`<a href=${changed({ cursor: null })}>First page</a>`}${next && html`<a href=${changed({ cursor: next })}>Next page</a>`}</div>`}>
        <${Table} source=${page} rows=${rows} empty=${prefix ? "No key starts with this prefix." : "There is no data yet. Send the prepared request to write the first key."} columns=${[
          ["Key", (it) => html`<code>${it.name}</code>`],
          ["Value", (it) => html`<code class="soft">${bytes(it.value, 40)}</code>`],
          ["", (it) => html`<button aria-label="Get ${it.name}" onClick=${() => open(it)}>Get</button>`, "number"],
        ]} />
      <//>
      <${Console} draft=${draft} setDraft=${setDraft} reply=${reply} onSend=${run} />
    </div>`;
}
