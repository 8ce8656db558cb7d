// State that outlives its component, so that going to another page loses neither an edit nor a running import.
import { useEffect, useState } from "./vendor/hooks.js";

const states = new Map();
const listeners = new Set();

addEventListener("beforeunload", (event) => {
  if ([...states.values()].some((state) => state.isUnfinished)) event.preventDefault();
});

/**
 * Returns the state called `id`, and a function that merges fields into it, or forgets it if given null.
 * The browser asks before it closes a tab with a state that `isUnfinished`.
 */
export function useKept(id) {
  const [, setVersion] = useState(0);
  useEffect(() => {
    const listener = () => setVersion((version) => version + 1);
    listeners.add(listener);
    return () => listeners.delete(listener);
  }, []);
  const update = (change) => {
    if (change) states.set(id, { ...states.get(id), ...change });
    else states.delete(id);
    listeners.forEach((listener) => listener());
  };
  return [states.get(id), update];
}
