// Holds the event stream for all tabs. A browser opens only six connections to a server, so the
// seventh tab with a stream of its own would hang.

const TOPICS_PER_STREAM = 24;
const SILENCE_MS = 6000;
const RETRY_MS = 1000;
const RETRY_REFUSED_MS = 10000;
/** A tab repeats its topics more often than this, unless it has crashed. */
const TAB_TIMEOUT_MS = 15000;

const tabs = new Map();
const latest = new Map();
let streams = new AbortController();
let headers = {};
let subscribed = [];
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
  streams.abort();
  setLost(lostSince ?? Date.now());
  after(RETRY_MS, connect);
}

function publish(event) {
  latest.set(event.topic, event);
  for (const [port, { topics }] of tabs) if (topics.includes(event.topic)) port.postMessage(event);
}

function receive(data) {
  setLost(null);
  after(SILENCE_MS, fail);
  if (data) publish(JSON.parse(data));
  else refresh();
}

/** Reads one stream. `EventSource` cannot send a token. */
async function follow(topics, signal) {
  const response = await fetch(`/v1/stream?topics=${encodeURIComponent(topics)}`, { headers, signal });
  if ([401, 403].includes(response.status)) {
    const body = await response.json();
    topics.forEach((topic) => publish({ topic, status: response.status, body }));
    setLost(null);
    return after(RETRY_REFUSED_MS, connect);
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; response.ok && !(chunk = await reader.read()).done; ) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line.startsWith("data:")) receive(line.slice(5));
  }
  throw new Error("the stream has ended");
}

function wanted() {
  for (const [port, { seen }] of tabs) if (Date.now() - seen > TAB_TIMEOUT_MS) tabs.delete(port);
  return [...new Set([...tabs.values()].flatMap((tab) => tab.topics))].sort();
}

function connect() {
  const topics = wanted();
  streams.abort();
  [streams, subscribed] = [new AbortController(), [...topics]];
  const { signal } = streams;
  for (const topic of latest.keys()) if (!topics.includes(topic)) latest.delete(topic);
  clearTimeout(timer);
  while (topics.length) {
    follow(topics.splice(0, TOPICS_PER_STREAM), signal).catch(() => signal.aborted || fail());
    after(SILENCE_MS, fail);
  }
}

function refresh() {
  if (wanted().join() !== subscribed.join()) connect();
}

function serve(port) {
  port.onmessage = ({ data: { topics, authorization } }) => {
    headers = authorization;
    const added = topics.filter((topic) => !tabs.get(port)?.topics.includes(topic));
    tabs.set(port, { topics, seen: Date.now() });
    port.postMessage({ lostSince });
    for (const topic of added) if (latest.has(topic)) port.postMessage(latest.get(topic));
    // A node takes seconds to notice a closed stream, and allows few. Unused topics are dropped at the next heartbeat.
    if (lostSince || topics.some((topic) => !subscribed.includes(topic))) refresh();
  };
}

if ("onconnect" in self) self.onconnect = ({ ports }) => serve(ports[0]);
else serve(self);
