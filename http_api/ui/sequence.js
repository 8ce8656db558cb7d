// Reduces a trace to what a sequence diagram shows: lanes, and messages between them. Pure.

const RELAYS = ["transport", "peer_link"];
const WORK = ["log_sync", "engine_read", "engine_write"];
const CLIENT = { id: "client", label: "client" };

export const isWaiting = (activity) => activity !== "work" && activity !== "gateway";

/** Disks and engines appear in the lane of the actor that uses them. */
function laneOf({ kind, name, node }) {
  if (node == null) return CLIENT;
  const own = { http: "gateway", grpc: "gateway", kv_service: "gateway", raft_log: "log-writer" }[kind];
  const store = name.match(/^store-\d+\//)?.[0] ?? "";
  const label = own ?? name.slice(store.length);
  return { id: `${node}/${store}${label}`, node, label };
}

/** Returns `{lanes, messages, work}`. Messages are in the order in which they were sent. */
export function sequence({ spans, path }) {
  const parentOf = (span) => spans[span.parent - 1];
  const placeOf = (span) => (WORK.includes(span.kind) && span.parent ? placeOf(parentOf(span)) : span.to);
  const critical = new Set(path.map((step) => step.span));
  const messages = [];
  const add = (span, from, to, sent, name = span.name) => {
    if (from.id !== to.id) messages.push({ span, from, to, sent, name, isCritical: critical.has(span.id) });
  };
  for (const span of spans.filter((span) => !WORK.includes(span.kind))) {
    let [cause, sent] = [parentOf(span), span.sent_us];
    while (cause?.parent && RELAYS.includes(cause.to.kind)) [cause, sent] = [parentOf(cause), cause.sent_us];
    const from = laneOf(cause ? placeOf(cause) : span.from);
    if (span.name === "Answer") {
      const handler = spans.find((it) => it.parent === span.parent && it !== span && !RELAYS.includes(it.to.kind));
      if (handler) add(span, laneOf(handler.to), from, span.sent_us, "reply");
    } else if (!RELAYS.includes(span.to.kind)) {
      add(span, from, laneOf(span.to), sent, span.name === "RaftReceived" ? span.about?.replace("append acknowledged", "acknowledge") : span.name);
    }
    if (span.kind === "request") add(span, laneOf(span.to), CLIENT, span.done_us, "response");
  }
  messages.sort((a, b) => a.sent - b.sent);
  const work = spans.filter((span) => WORK.includes(span.kind)).map((span) => ({
    span,
    lane: laneOf(placeOf(span)),
    // Entries wait for the disk from the moment that they reach the log writer.
    from: span.kind === "log_sync" ? (parentOf(span)?.sent_us ?? span.sent_us) : span.began_us,
  }));
  const seen = [...new Map(messages.flatMap(({ from, to }) => [[from.id, from], [to.id, to]])).values()];
  const lanes = [...Map.groupBy(seen, (lane) => lane.node).values()].flat();
  return { lanes, messages, work: work.filter(({ lane }) => lanes.some(({ id }) => id === lane.id)) };
}

/** Returns the time that the request spent on each activity, in microseconds. */
export function totals({ path }) {
  const sums = {};
  for (const { activity, from_us, to_us } of path) sums[activity] = (sums[activity] ?? 0) + to_us - from_us;
  return sums;
}

/** Returns how long the request took or, for a split or merge, the whole trace. */
export const tookUs = ({ spans, path }) => path.at(-1)?.to_us ?? spans.reduce((end, span) => Math.max(end, span.done_us), 0);
