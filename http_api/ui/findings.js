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
