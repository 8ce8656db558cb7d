// The arithmetic of charts over time. Pure. A series is an array in which null is a gap.
import { most } from "./format.js";

/** Returns the first and last index of each run of entries for which `holds` is true. */
export function runs(values, holds) {
  const found = [];
  values.forEach((value, at) => {
    if (!holds(value)) return;
    if (found.at(-1)?.[1] === at - 1) found.at(-1)[1] = at;
    else found.push([at, at]);
  });
  return found;
}

/** Returns a round number that no value exceeds. With a `base` of 1024, it is round in KiB, MiB and so on. */
export function ceiling(series, base = 10) {
  const highest = most(series, (values) => most(values, (value) => value)) || 1;
  const unit = base ** Math.floor(Math.log(highest) / Math.log(base));
  const power = 10 ** Math.floor(Math.log10(highest / unit));
  return [1, 2, 3, 4, 6, 8, 10].map((factor) => factor * power * unit).find((round) => round >= highest) ?? highest;
}

/** Returns the local times that are multiples of `every`, each with its place in percent, except near the edges. */
export function ticks(start, end, every) {
  const zone = new Date(end).getTimezoneOffset() * 60_000;
  const first = Math.ceil((start - zone) / every) * every + zone;
  const times = Array.from({ length: Math.ceil((end - first) / every) }, (_, i) => first + i * every);
  return times.map((at) => ({ at, x: (100 * (at - start)) / (end - start) })).filter(({ x }) => x > 5 && x < 95);
}
