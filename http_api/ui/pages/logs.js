// The end of a node's log.
import { plural, time } from "../format.js";
import { useTopic } from "../live.js";
import { Card, Choice, Field, Heading, Problem, Table, html } from "../parts.js";
import { change, query } from "../route.js";

const LEVELS = { debug: "All", warn: "Warnings", error: "Errors" };
const SIGNS = { warn: "▲ ", error: "✕ " };

export function Logs({ params }) {
  const level = Object.hasOwn(LEVELS, params.level) ? params.level : "debug";
  const node = /^\d{1,15}$/.test(params.node) ? params.node : null;
  const [log, { data: cluster }] = [useTopic(`log${query({ node, level, limit: 200 })}`), useTopic("cluster")];
  const shown = node ?? log.data?.node;
  const rows = log.data?.items.filter((line) => line.text.toLowerCase().includes(params.find?.toLowerCase() ?? "")).reverse();
  const serious = log.data?.items.filter((line) => SIGNS[line.level]).length;
  return html`
    <${Heading} title=${!log.data ? "Logs" : `Node ${shown} has ${serious ? plural(serious, "recent warning or error", "recent warnings or errors") : "no recent warnings"}`}
      lead="The newest line is first. Nodes that share a process also share their log.">
      <select aria-label="Node" value=${shown} onChange=${(event) => change({ node: event.target.value })}>
        ${cluster?.nodes.map(({ id }) => html`<option value=${id}>Node ${id}</option>`)}
      </select>
      <${Choice} label="Level" options=${LEVELS} value=${level} onChange=${(level) => change({ level })} />
      <${Field} label="Filter" value=${params.find} onEnter=${(find) => change({ find })} />
    <//>
    ${log.data && html`<${Problem} problem=${log.problem} />`}
    <${Card}><${Table} source=${log} rows=${rows} empty=${html`No line matches. <a href="#/settings?find=log.level">log.level</a> decides what is logged.`} columns=${[
      ["Time", (line) => time(line.at), "nowrap"],
      ["Level", (line) => html`<span class=${SIGNS[line.level] ? "trouble" : "soft"}>${SIGNS[line.level]}${line.level}</span>`, "nowrap"],
      ["Message", (line) => html`<code>${line.text}</code>`],
    ]} /><//>`;
}
