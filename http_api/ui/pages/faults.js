// In a demo: break an actor, a node or a link, and watch the cluster cope.
import { useEffect, useState } from "../vendor/hooks.js";
import { duration, plural } from "../format.js";
import { send, usePoll, useTopic } from "../live.js";
import { Card, Choice, Curl, Heading, Pending, Problem, Table, html } from "../parts.js";
import { change, link } from "../route.js";
import { Timeline } from "./timeline.js";

/** @typedef {{id: number, http: string, state: string}} Node */
/** @typedef {{kind: string, node?: number, peer?: number}} Fault */
/** @typedef {{node: number, peer?: number, actor?: string}} Target */

const POLL_MS = 500;
const WRITE_MS = 100;
/** A browser sends six requests at a time, and the page needs some for itself. */
const MAX_WRITES = 2;
const WRITE = { method: "PUT", path: "/v1/kv/keys/dashboard/pulse?ttl=1m&timeout=3s", body: "1" };
const DURATIONS = { "10s": "10 s", "1m": "1 min", "": "Until undone" };
const [WIDTH, HEIGHT] = [320, 220];

/** @type {[string, object][]} */
const NODE_FAULTS = [
  ["Kill", { kind: "kill" }],
  ["Pause", { kind: "pause" }],
  ["Restart", { kind: "restart", duration: undefined }],
  ["Cut it off", { kind: "cut_link" }],
  ["Slow its disk", { kind: "slow_disk", delay: "200ms" }],
  ["Fill its disk", { kind: "fill_disk" }],
  ["Shift its clock", { kind: "shift_clock", shift: "1h" }],
  ["Lose the next reply", { kind: "lose_reply", count: 1, duration: undefined }],
];
/** @type {[string, object][]} */
const LINK_FAULTS = [
  ["Cut", { kind: "cut_link" }],
  ["Delay", { kind: "delay_link", delay: "200ms" }],
  ["Thin", { kind: "thin_link", rate: "16KiB" }],
  ["Lose packets", { kind: "thin_link", loss_percent: 10 }],
];

/** @param {{nodes: Node[], faults: Fault[], target: Target}} props */
function ClusterMap({ nodes, faults, target }) {
  const radius = nodes.length > 8 ? 13 : 22;
  const places = nodes.map((node, i) => {
    const angle = (2 * Math.PI * i) / nodes.length - Math.PI / 2;
    return { ...node, x: WIDTH / 2 + 120 * Math.cos(angle), y: HEIGHT / 2 + (nodes.length === 3 ? 14 : -6) + 80 * Math.sin(angle) };
  });
  const [onLinks, onNodes] = [true, false].map((isLink) => faults.filter(({ kind }) => kind.endsWith("_link") === isLink));
  /** @type {(it: {node?: number, peer?: number}, a: Node, b: Node) => boolean} */
  const joins = (it, a, b) => (it.node === a.id && (it.peer ?? b.id) === b.id) || (it.node === b.id && (it.peer ?? a.id) === a.id);
  const links = places.flatMap((a, i) => places.slice(i + 1).map((b) => {
    const kinds = onLinks.filter((it) => joins(it, a, b)).map((it) => it.kind);
    const state = kinds.includes("cut_link") ? "cut" : kinds.length ? "slow" : "whole";
    const [isChosen, d] = [target.peer && joins(target, a, b), `M${a.x} ${a.y}L${b.x} ${b.y}`];
    return html`<a href=${link("faults", { node: a.id, peer: b.id })} aria-label="Link between nodes ${a.id} and ${b.id}: ${state}" class="${state} ${isChosen ? "chosen" : ""}">
      <path class="halo" d=${d} /><path class="wire" d=${d} />
      ${state !== "whole" && html`<text class="mark" x=${(a.x + b.x) / 2} y=${(a.y + b.y) / 2 + 5} text-anchor="middle">${state === "cut" ? "✕" : "▲"}</text>`}
    </a>`;
  }));
  return html`<svg class="map" viewBox="0 0 ${WIDTH} ${HEIGHT}" role="group" aria-label="The nodes and their links">
    ${links}
    ${places.map(({ id, x, y, state }) => {
      const word = state === "running" && onNodes.some((it) => (it.node ?? id) === id) ? "broken" : state;
      return html`<a href=${link("faults", { node: id })} aria-label="Node ${id}: ${word}" class="${word} ${!target.peer && target.node === id ? "chosen" : ""}">
        <circle class="halo" cx=${x} cy=${y} r=${radius} /><circle class="disc" cx=${x} cy=${y} r=${radius} />
        <text class="strong" x=${x} y=${y + 4} text-anchor="middle">${id}</text>
        ${word !== "running" && html`<text class="halo" x=${x} y=${y + radius + 15} text-anchor="middle">${word}</text>`}
      </a>`;
    })}
  </svg>`;
}

/** @param {{target: Target, onCrash: (actor: string) => void}} props */
function Actors({ target, onCrash }) {
  const figures = useTopic("nodes?actors=96").data?.items.find((it) => it.id === target.node)?.figures;
  const names = figures?.kinds.flatMap((kind) => kind.actors.map((actor) => actor.name)) ?? [];
  const all = [...new Set([...names, target.actor].filter(Boolean))].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const actor = target.actor ?? all.findLast((name) => name.includes("/region-"));
  return html`<div class="row">
    <select class="grow" aria-label="Actor" value=${actor} onChange=${(event) => change({ actor: event.target.value })}>
      ${all.map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
    </select>
    <button disabled=${!actor} onClick=${() => onCrash(actor)}>Crash the actor</button>
  </div>`;
}

/** @param {{nodes: Node[], target: Target, run: (request: object) => void, last: {request?: object, problem?: object}}} props */
function Levers({ nodes, target, run, last }) {
  const [lasts, setLasts] = useState("10s");
  const { node, peer } = target;
  /** @param {object} fault */
  const inject = (fault) => run({ method: "POST", path: "/v1/faults", body: JSON.stringify({ kind: "", node, peer, duration: lasts || undefined, ...fault }) });
  const isHost = !peer && nodes.find((it) => it.id === node)?.http.endsWith(`:${location.port}`);
  const other = nodes.find((it) => it.id !== node && it.state === "running");
  return html`<${Card} title=${peer ? `The link between nodes ${node} and ${peer}` : `Node ${node}`}>
    <div class="body stack tight">
      <div><${Choice} label="Duration" options=${DURATIONS} value=${lasts} onChange=${setLasts} /></div>
      <div class="row">${(peer ? LINK_FAULTS : NODE_FAULTS).map(([name, fault]) => html`<button onClick=${() => inject(fault)}>${name}</button>`)}</div>
      ${!peer && html`<${Actors} target=${target} onCrash=${(actor) => inject({ kind: "crash_actor", actor, duration: undefined })} />`}
      ${isHost && html`<p class="soft">This node serves the page, which stands still while the node is down.${" "}
        ${other && html`<a href="${other.http}/ui/${location.hash}">Watch from node ${other.id}</a>`}</p>`}
      ${last.request && html`<${Curl} request=${last.request} />`}
      <${Problem} problem=${last.problem} />
    </div>
  <//>`;
}

/** Writes a key ten times a second while `isOn`, so that there is a client to watch. @param {boolean} isOn */
function useWrites(isOn) {
  useEffect(() => {
    if (!isOn) return undefined;
    let waiting = 0;
    const write = async () => {
      if (waiting >= MAX_WRITES) return;
      waiting += 1;
      await send({ headers: {}, ...WRITE });
      waiting -= 1;
    };
    const timer = setInterval(write, WRITE_MS);
    return () => clearInterval(timer);
  }, [isOn]);
}

/** @param {{params: Record<string, string>}} props */
export function Faults({ params }) {
  const [last, setLast] = useState({ request: undefined, problem: undefined });
  const [isWriting, setWriting] = useState(false);
  const source = usePoll("/v1/faults/timeline", POLL_MS);
  useWrites(isWriting);
  if (!source.data) return html`<${Heading} title="Faults" /><${Card}><${Pending} of=${source} /><//>`;
  const { nodes, faults } = source.data;
  /** @param {string} text */
  const known = (text) => nodes.find((it) => it.id === Number(text))?.id;
  const target = { node: known(params.node) ?? nodes.at(-1).id, peer: known(params.peer), actor: params.actor };
  const run = async (request) => {
    setLast({ request, problem: undefined });
    setLast({ request, problem: (await send(request)).problem });
  };
  /** @param {string} path */
  const undo = (path) => () => run({ method: "DELETE", path });
  return html`
    <${Heading} title=${faults.length ? `${plural(faults.length, "fault")} in effect` : "No fault is in effect"}
      lead="Choose a node or a link, and break it. Only the demo has this page.">
      <button aria-pressed=${String(isWriting)} title="Writes the key dashboard/pulse" onClick=${() => setWriting(!isWriting)}>Send writes</button>
      <button disabled=${!faults.length} onClick=${undo("/v1/faults")}>Undo all</button>
    <//>
    <div class="split even">
      <${Card}><div class="body"><${ClusterMap} nodes=${nodes} faults=${faults.map((it) => it.fault)} target=${target} /></div><//>
      <${Levers} nodes=${nodes} target=${target} run=${run} last=${last} />
    </div>
    <${Timeline} timeline=${source.data}>
      ${faults.length > 0 && html`<${Table} rows=${faults} columns=${[
        ["In effect", (it) => it.about],
        ["Ends in", (it) => (it.remaining_ms == null ? "–" : duration(it.remaining_ms)), "number"],
        ["", (it) => html`<button aria-label="Undo: ${it.about}" onClick=${undo(`/v1/faults/${it.id}`)}>Undo</button>`, "number"],
      ]} />`}
    <//>`;
}
