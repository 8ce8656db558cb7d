// Decides from the cluster's figures what needs attention. Pure.
import { duration, ms, plural, ranked, rate, time } from "./format.js";

/** A disk is slow if its median sync takes at least this long, and several times what is normal. */
const SLOW_SYNC_US = 10_000;
const SLOW_FACTOR = 4;
const RECENT_MS = 300_000;
/** The problems of a Store, the worst first. */
const SEVERITY = ["Down", "Disconnected", "Disk full", "Stalled", "Slow disk", "Replicas halted", "Low on space"];

/** Returns the syncs of each Store's disk, by Store id. */
export function disksOf(nodes) {
  const disks = nodes.flatMap((node) => node.figures?.disks ?? []);
  return new Map(disks.map(({ store, syncs }) => [Number(store.split("-")[1]), syncs]));
}

/** Returns the time that a sync should take: this disk's own past, unless the others do better. */
export function normalSync(store, disks) {
  const others = [...disks].filter(([id, syncs]) => id !== store && syncs.p50_us).map(([, syncs]) => syncs.p50_us);
  const typical = others.sort((a, b) => a - b)[others.length >> 1];
  return Math.min(disks.get(store)?.usual_p50_us ?? Infinity, typical ?? Infinity);
}

export function isSlow(store, disks) {
  const now = disks.get(store)?.p50_us ?? 0;
  return now >= SLOW_SYNC_US && now >= SLOW_FACTOR * normalSync(store, disks);
}

/** Returns a Store's worst problem, if it has one. */
export function storeFinding(store, disks) {
  const { id, node, state, leaders, halted, silent_ms } = store;
  const has = (trouble) => store.schedule?.troubles.includes(trouble);
  const finding = (label, title, why, effect, now, advice) => ({ label, title: `Store ${id} ${title}`, why, effect, now, advice, node });
  if (state === "removed") return null;
  if (state === "disconnected" || state === "down") {
    return finding(
      state === "down" ? "Down" : "Disconnected", "does not respond",
      silent_ms ? `It last reported to PD ${duration(silent_ms)} ago.` : "It has not reported to PD.",
      "Its Regions are served by their other replicas, as long as those are a majority.",
      state === "down" ? "PD replaces its replicas where another Store is available." : "PD waits for it to return before it replaces its replicas.",
      `Restart node ${node}, or check its network.`,
    );
  }
  if (has("stalled") || has("full")) {
    return finding(
      has("full") ? "Disk full" : "Stalled", has("full") ? "has a full disk" : "cannot write",
      has("full") ? "Its free space is below the reserve." : "Its Raft log makes no progress.",
      "It accepts no new values.", "Other Stores take over its leaders.", `Check the disk of node ${node}.`,
    );
  }
  if (has("slow") || isSlow(id, disks)) {
    const normal = normalSync(id, disks);
    return finding(
      "Slow disk", "is waiting for its disk",
      isSlow(id, disks) ? `A sync takes ${ms(disks.get(id).p50_us)} ms, where ${ms(normal)} ms is normal.` : "Its recent syncs were slow.",
      leaders ? `Every write to the ${plural(leaders, "Region")} that it leads waits for that disk.` : "It leads no Region, so writes need not wait for it.",
      has("slow") ? "PD moves its leaders to other Stores." : "PD moves its leaders only once syncs take over 100 ms.",
      `Check what else uses the disk of node ${node}, or set the Store's leader weight to 0.`,
    );
  }
  if (halted) {
    return finding(
      "Replicas halted", `has ${plural(halted, "replica")} out of service`,
      "They crashed too often, or failed a consistency check.", "Their Regions have one replica fewer.",
      "PD replaces them where another Store is available.", "Read the panic message on the Actors page, or the node's log.",
    );
  }
  return has("low_space")
    ? finding("Low on space", "is low on space", "Its disk is nearly full.", "It will reject writes once the reserve is reached.", "PD gives it no more replicas for balance.", "Add a node, or delete data.")
    : null;
}

/** Returns the crashes of the last few minutes, newest first. */
export function recentCrashes(nodes) {
  const crashes = nodes.flatMap((node) => node.figures?.crashes.map((crash) => ({ ...crash, node: node.id })) ?? []);
  return ranked(crashes.filter((crash) => Date.now() - new Date(crash.at) < RECENT_MS), (crash) => new Date(crash.at));
}

/** Returns all findings, the most fundamental first. `nodes` and `stores` are the results of their topics. */
export function findings(nodes, stores) {
  const items = nodes.data?.items ?? [];
  const disks = disksOf(items);
  const ofStores = (stores.data?.items ?? []).map((store) => storeFinding(store, disks)).filter(Boolean);
  const found = ranked(ofStores, ({ label }) => -SEVERITY.indexOf(label));
  if (stores.problem?.code === "SERVER_BUSY") {
    found.unshift({ title: "This node is overloaded", why: `${stores.problem.detail}.`, effect: "It rejects some requests, including those of this page.", advice: "Spread the clients over more nodes, or lower their concurrency." });
  } else if (stores.problem) {
    found.unshift({
      title: "PD does not respond", why: `${stores.problem.title}.`,
      effect: "Raw requests to known Regions go on. Transactions wait for timestamps, and nothing can be moved.",
      now: "A new leader is elected as soon as a majority of PD's replicas is up.", advice: "Restart the nodes that are down.",
    });
  }
  for (const { id, error } of items.filter(({ id, error }) => error && !found.some((it) => it.node === id))) {
    found.push({ title: `Node ${id} does not respond`, why: `${error}.`, effect: "Its figures are missing from the totals.", advice: "Check its process and its network.", node: id });
  }
  const [crash] = recentCrashes(items);
  if (crash) {
    found.push({
      title: `The actor ${crash.name} has crashed on node ${crash.node}`, why: `At ${time(crash.at)} it panicked: ${crash.panic}`,
      now: crash.verdict === "restart" ? "Its supervisor has restarted it." : "It has crashed too often to be restarted.",
      advice: "Report this bug with the node's log, which has the actor's last inputs.", node: crash.node,
    });
  }
  const failures = nodes.data?.traffic.failures_per_second;
  if (failures) found.push({ title: "Requests are failing", why: `${rate(failures)} a second get a status of 500 or above.`, advice: "Open a failed request to see how far it got." });
  return found;
}
