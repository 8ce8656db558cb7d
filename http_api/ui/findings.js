// Picks out of the cluster's figures what several pages point at. Pure.
import { ranked } from "./format.js";

const RECENT_MS = 300_000;

/** Returns the syncs of each Store's disk, by Store id. */
export function disksOf(nodes) {
  const disks = nodes.flatMap((node) => node.figures?.disks ?? []);
  return new Map(disks.map(({ store, syncs }) => [Number(store.split("-")[1]), syncs]));
}

/** Returns the ids of the Stores whose disks `/v1/problems` calls slow. */
export const slowStores = (problems) => problems?.items.filter(({ kind }) => kind === "slow_disk").map(({ store }) => store) ?? [];

/** Returns the crashes of the last few minutes, newest first. */
export function recentCrashes(nodes) {
  const crashes = nodes.flatMap((node) => node.figures?.crashes.map((crash) => ({ ...crash, node: node.id })) ?? []);
  return ranked(crashes.filter((crash) => Date.now() - new Date(crash.at) < RECENT_MS), (crash) => new Date(crash.at));
}

/** Returns the ids of the Stores that are down. The list of Stores learns that late, and never without the Placement Driver. */
export function deadStores(stores, problems) {
  const isNamed = (store) => problems?.items.some((it) => (it.kind === "node_silent" ? it.node === store.node : it.kind === "store_down" && it.store === store.id));
  return new Set(stores?.items.filter(isNamed).map((store) => store.id));
}

/** Corrects a Region's last report: replicas on `dead` Stores are down, and a minority has no leader. */
export function withDead(region, dead) {
  const voters = region.peers.filter((peer) => peer.role !== "learner");
  const isLed = voters.filter((peer) => !dead.has(peer.store)).length * 2 > voters.length && !dead.has(region.leader?.store);
  const down = region.peers.filter((peer) => dead.has(peer.store) || region.down.includes(peer.id)).map((peer) => peer.id);
  return { ...region, down, leader: isLed ? region.leader : null };
}
