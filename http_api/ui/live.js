// Gets data from the node: live topics through the worker's stream, and single requests.
import { useEffect, useState } from "./vendor/hooks.js";
import { authorization, token } from "./token.js";

const RENEW_MS = 5000;

// Only tabs with the same token share a worker.
const port = window.SharedWorker ? new SharedWorker("worker.js", { name: token.slice(0, 15) }).port : new Worker("worker.js");
/** For each topic: its latest result, and the functions that want to hear of a new one. */
const topics = new Map();
const watchers = new Set();
/** `stale` is a topic whose figures are still shown although its updates fail. `refusal` asks for a sign-in. */
let connection = { lostSince: null, stale: null, isHeld: false, refusal: null };
let pending;

const result = (status, body) => (status < 400 ? { data: body } : { problem: body });

function announce() {
  port.postMessage({ topics: document.hidden ? [] : [...topics.keys()], authorization });
}

/** A page's topics arrive one by one, and should cause only one new stream. */
function announceSoon() {
  clearTimeout(pending);
  pending = setTimeout(announce, 10);
}

function setConnection(change) {
  connection = { ...connection, ...change };
  watchers.forEach((watcher) => watcher(connection));
}

function publish(topic) {
  if (connection.isHeld && topic.shown) return;
  topic.shown = topic.latest;
  topic.listeners.forEach((listener) => listener());
}

function findStale() {
  const stale = [...topics.values()].find(({ listeners, latest }) => listeners.size && latest?.data && latest.failedAt)?.latest ?? null;
  if (stale !== connection.stale) setConnection({ stale });
}

port.onmessage = ({ data: event }) => {
  if (!event.topic) return event.lostSince !== connection.lostSince && setConnection(event);
  if (event.status === 401) return setConnection({ refusal: event.body });
  const topic = topics.get(event.topic);
  if (!topic) return;
  // Figures stay on the page when an update fails.
  const failedAt = event.status >= 500 && (topic.latest?.failedAt || Date.now());
  topic.latest = { data: topic.latest?.data, failedAt, ...result(event.status, event.body) };
  publish(topic);
  findStale();
};
document.addEventListener("visibilitychange", announce);
addEventListener("pagehide", () => port.postMessage({ topics: [], authorization }));
setInterval(announce, RENEW_MS);

/** Freezes the page, or lets it go on. */
export function toggleHold() {
  setConnection({ isHeld: !connection.isHeld });
  topics.forEach(publish);
}

export function useConnection() {
  const [state, setState] = useState(connection);
  useEffect(() => {
    watchers.add(setState);
    return () => watchers.delete(setState);
  }, []);
  return state;
}

/** Follows `GET /v1/<name>`, unless `name` is empty. Returns `{data, problem}`; both are absent at first. */
export function useTopic(name) {
  const [, setVersion] = useState(0);
  useEffect(() => {
    if (!name) return;
    const listener = () => setVersion((version) => version + 1);
    if (!topics.has(name)) topics.set(name, { listeners: new Set() });
    const { listeners } = topics.get(name);
    listeners.add(listener);
    announceSoon();
    return () => {
      listeners.delete(listener);
      // The next page may want the same topic, and the worker sends it again only when it changes.
      setTimeout(() => {
        if (listeners.size || topics.get(name)?.listeners !== listeners) return;
        topics.delete(name);
        findStale();
        announce();
      }, 200);
    };
  }, [name]);
  return topics.get(name)?.shown ?? {};
}

/** Sends a request. Returns `{data, problem}` as above, with `status`, `headers` and `text`. */
export async function send({ path, method, headers, body }) {
  try {
    // An etag does not cover the time to live, so the browser's cache would repeat an old one.
    const response = await fetch(path, { method, headers: { ...authorization, ...headers }, body: body || undefined, cache: "no-store" });
    const text = await response.text();
    const isJson = /[/+]json/.test(response.headers.get("content-type"));
    const parsed = isJson && text ? JSON.parse(text) : { title: text };
    return { ...result(response.status, parsed), status: response.status, headers: response.headers, text };
  } catch (error) {
    return { problem: { title: "The node did not respond", detail: error.message } };
  }
}

/** Saves the response at `path` as a file. A link could not carry the token. */
export async function download(path, name) {
  const { text, problem } = await send({ path });
  if (problem) return alert(problem.detail ?? problem.title);
  const href = URL.createObjectURL(new Blob([text]));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), RENEW_MS);
}

/** Gets `path`, unless it is empty, and again whenever `version` changes. */
export function useFetch(path, version) {
  const [state, setState] = useState({});
  useEffect(() => {
    let isWanted = Boolean(path);
    if (isWanted) send({ path }).then((reply) => isWanted && setState({ path, ...reply }));
    return () => (isWanted = false);
  }, [path, version]);
  return state.path === path ? state : {};
}

/**
 * Like `useFetch`, but also gets `path` again `millis` after each response, while the page is visible and
 * not held. Data stays while the node fails to respond. It stops after a refusal, which would fill the audit log.
 */
export function usePoll(path, millis, version = undefined) {
  const [state, setState] = useState({});
  useEffect(() => {
    let [isWanted, timer] = [Boolean(path)];
    const poll = async () => {
      const reply = await send({ path });
      if (!isWanted) return;
      if (reply.status === 401) setConnection({ refusal: reply.problem });
      const isRefused = [401, 403].includes(reply.status);
      setState((last) => ({ path, data: last.path === path && !isRefused ? last.data : undefined, ...reply }));
      if (!isRefused) wait();
    };
    const wait = () => (timer = setTimeout(() => (document.hidden || connection.isHeld ? wait() : poll()), millis));
    if (isWanted) poll();
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [path, millis, version]);
  return state.path === path ? state : {};
}
