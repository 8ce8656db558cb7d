// Holds the event stream for all tabs. A browser opens only six connections to a server, so the
// seventh tab with a stream of its own would hang.

const TOPICS_PER_STREAM = 24;
const SILENCE_MS = 6000;
const RETRY_MS = 1000;
/** A tab repeats its topics more often than this, unless it has crashed. */
const TAB_TIMEOUT_MS = 15000;

const tabs = new Map();
const latest = new Map();
let sources = [];
let subscribed = "";
let lostSince = null;
let timer;

function setLost(since) {
  if (since === lostSince) return;
  lostSince = since;
  for (const port of tabs.keys()) port.postMessage({ lostSince });
}

function after(millis, action) {
  clearTimeout(timer);
  timer = setTimeout(action, millis);
}

function fail() {
  sources.forEach((source) => source.close());
  setLost(lostSince ?? Date.now());
  after(RETRY_MS, connect);
}

function receive({ data }) {
  setLost(null);
  after(SILENCE_MS, fail);
  if (!data) return refresh();
  const event = JSON.parse(data);
  latest.set(event.topic, event);
  for (const [port, { topics }] of tabs) if (topics.includes(event.topic)) port.postMessage(event);
}

function wanted() {
  for (const [port, { seen }] of tabs) if (Date.now() - seen > TAB_TIMEOUT_MS) tabs.delete(port);
  return [...new Set([...tabs.values()].flatMap((tab) => tab.topics))].sort();
}

function connect() {
  const topics = wanted();
  sources.forEach((source) => source.close());
  [sources, subscribed] = [[], topics.join()];
  for (const topic of latest.keys()) if (!topics.includes(topic)) latest.delete(topic);
  clearTimeout(timer);
  while (topics.length) {
    const source = new EventSource(`/v1/stream?topics=${encodeURIComponent(topics.splice(0, TOPICS_PER_STREAM))}`);
    for (const name of ["message", "alive"]) source.addEventListener(name, receive);
    source.onerror = fail;
    sources.push(source);
    after(SILENCE_MS, fail);
  }
}

function refresh() {
  if (wanted().join() !== subscribed) connect();
}

function serve(port) {
  port.onmessage = ({ data: topics }) => {
    const added = topics.filter((topic) => !tabs.get(port)?.topics.includes(topic));
    tabs.set(port, { topics, seen: Date.now() });
    port.postMessage({ lostSince });
    for (const topic of added) if (latest.has(topic)) port.postMessage(latest.get(topic));
    refresh();
  };
}

if ("onconnect" in self) self.onconnect = ({ ports }) => serve(ports[0]);
else serve(self);
