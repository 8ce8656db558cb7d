// What is each setting's value, where does it come from, and how do I change it?
import { useState } from "../vendor/hooks.js";
import { plural, time } from "../format.js";
import { send, useFetch } from "../live.js";
import { Card, Choice, Curl, Dialog, Field, Heading, Problem, Table, html, withCode } from "../parts.js";
import { change } from "../route.js";

const text = (value) => (value == null ? "" : Array.isArray(value) ? value.join(",") : typeof value === "object" ? JSON.stringify(value) : String(value));

function Editor({ setting, revision, onClose }) {
  const [value, setValue] = useState(setting.cluster_value ?? text(setting.value));
  const [problem, setProblem] = useState();
  const request = { method: "PUT", path: "/v1/config", body: JSON.stringify({ settings: { [setting.key]: value || null }, revision }) };
  const submit = async (event) => {
    event.preventDefault();
    const { problem } = await send(request);
    if (problem) setProblem(problem);
    else onClose();
  };
  return html`<${Dialog} title=${setting.key} onClose=${onClose}><form class="stack tight" onSubmit=${submit}>
    <p class="soft">${withCode(setting.about)} A change takes effect ${setting.scope === "online" ? "within seconds" : "when a node restarts"}. ${setting.key.startsWith("cluster.") ? "" : "An empty value lets each node use its own."}</p>
    <input aria-label="Value" value=${value} onInput=${(event) => setValue(event.target.value)} />
    <${Curl} request=${request} />
    <${Problem} problem=${problem} />
    <div class="row"><button class="primary">Set it for the cluster</button><button type="button" onClick=${onClose}>Cancel</button></div>
  </form><//>`;
}

export function Settings({ params: { find = "", show } }) {
  const [edited, setEdited] = useState();
  const [settings, history] = [useFetch("/v1/config/explain", !edited), useFetch("/v1/config/history?limit=10", !edited)];
  const all = settings.data?.items;
  const isSet = (it) => it.source !== "default";
  const waiting = all?.filter((it) => it.needs_restart);
  show = show === "all" || (find && !show) ? "all" : "set";
  const rows = all?.filter((it) => (show === "all" || isSet(it)) && `${it.key} ${it.about}`.toLowerCase().includes(find.toLowerCase()));
  return html`
    <${Heading} title=${!all ? "Settings" : waiting.length ? `${waiting.length === 1 ? waiting[0].key : plural(waiting.length, "change")} will take effect after a restart` : `${all.filter(isSet).length} of ${all.length} settings have been set`}
      lead="These are the values on the node that serves this page. Flags override the environment, the cluster's settings and the file, in that order.">
      <${Choice} label="Show" options=${{ set: "Set", all: "All" }} value=${show} onChange=${(show) => change({ show })} />
      <${Field} label="Find a setting" value=${find} onEnter=${(find) => change({ find, show: "all" })} />
    <//>
    <${Card}><${Table} source=${settings} rows=${rows} empty="No setting matches." columns=${[
      ["Setting", (it) => html`<code>${it.key}</code><div class="soft small">${withCode(it.about)}</div>`],
      ["Value", (it) => html`<code class="value">${text(it.value) || "–"}</code>
        ${(it.needs_restart || it.ignored) && html`<div class="trouble small">▲ ${it.ignored ?? "needs a restart"}</div>`}`],
      ["Source", (it) => html`<span title=${it.source}>${it.source.split("/").at(-1)}</span>`, "nowrap"],
      ["", (it) => it.scope !== "node" && html`<button aria-label="Change ${it.key}" onClick=${() => setEdited(it)}>Change</button>`, "number"],
    ]} /><//>
    <${Card} title="Recent changes"><${Table} source=${history} rows=${history.data?.items} empty="The cluster's settings have never been changed." columns=${[
      ["Time", (it) => time(it.at), "nowrap"],
      ["Setting", (it) => html`<code>${it.key}</code>`],
      ["From", (it) => it.from ?? "not set"],
      ["To", (it) => it.to ?? "not set"],
    ]} /><//>
    ${edited && html`<${Editor} setting=${edited} revision=${settings.data.revision} onClose=${() => setEdited()} />`}`;
}
