// The frame around all pages: navigation, search, keyboard shortcuts and the theme.
import { render } from "./vendor/preact.js";
import { useEffect, useErrorBoundary, useState } from "./vendor/hooks.js";
import { time } from "./format.js";
import { toggleHold, useConnection, useFetch } from "./live.js";
import { Dialog, Facts, Field, Heading, html } from "./parts.js";
import { currentRoute, search } from "./route.js";
import { switchTo, token } from "./token.js";
import { Actors } from "./pages/actors.js";
import { Calls } from "./pages/calls.js";
import { Data } from "./pages/data.js";
import { Faults } from "./pages/faults.js";
import { Geography } from "./pages/geo.js";
import { Indexes } from "./pages/indexes.js";
import { Jobs } from "./pages/jobs.js";
import { KeySpace } from "./pages/keyspace.js";
import { Logs } from "./pages/logs.js";
import { Overview } from "./pages/overview.js";
import { Placement } from "./pages/placement.js";
import { Query } from "./pages/query.js";
import { Region, Regions } from "./pages/region.js";
import { Settings } from "./pages/settings.js";
import { SignIn } from "./pages/signin.js";
import { Trace, Traces } from "./pages/trace.js";
import { Transactions } from "./pages/transactions.js";
import { Users } from "./pages/users.js";

/** Each page's address, name, shortcut after `g`, and component. */
const PAGES = [
  ["overview", "Overview", "o", Overview],
  ["actors", "Actors", "a", Actors],
  ["traces", "Traces", "t", Traces],
  ["keyspace", "Busy keys", "k", KeySpace],
  ["regions", "Regions", "r", Regions],
  ["placement", "Placement", "p", Placement],
  ["geo", "Geography", "w", Geography],
  ["transactions", "Transactions", "x", Transactions],
  ["data", "Data", "d", Data],
  ["query", "Query", "q", Query],
  ["indexes", "Indexes", "i", Indexes],
  ["jobs", "Jobs", "j", Jobs],
  ["users", "Users", "u", Users],
  ["settings", "Settings", "s", Settings],
  ["logs", "Logs", "l", Logs],
];
const DEMO_PAGES = [...PAGES, ["faults", "Faults", "f", Faults]];
/** Pages for one item, and the list that each belongs to. */
const DETAILS = new Map([["trace", ["traces", Trace]], ["calls", ["traces", Calls]], ["region", ["regions", Region]]]);

function toggleTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.theme = dataset.theme = isDark ? "light" : "dark";
}

function useShortcuts(pages, showHelp) {
  useEffect(() => {
    let previous;
    const onKey = (event) => {
      if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, select, dialog")) return;
      const page = previous === "g" && pages.find(([, , key]) => key === event.key);
      previous = event.key;
      if (page) location.hash = `#/${page[0]}`;
      else if (event.key === "/") document.querySelector(".top input").focus();
      else if (event.key === "?") showHelp();
      else if (event.key === "c") document.querySelector("[data-copy]")?.click();
      else if (event.key === " " && !event.target.closest("button")) toggleHold();
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [pages]);
}

const keys = (...names) => names.map((name) => html`<kbd>${name}</kbd>${" "}`);

const Help = ({ pages, onClose }) => html`<${Dialog} title="Keyboard shortcuts" onClose=${onClose}>
  <${Facts} prose facts=${[
    [keys("/"), "Find a key, Region, actor, trace or start timestamp"],
    [keys("Space"), "Hold the page still, or let it go on"],
    [keys("c"), "Copy the curl line"],
    [keys("↑", "↓"), "Move between the messages of a trace"],
    ...pages.map(([, name, key]) => [keys("g", key), `Go to ${name}`]),
  ]} />
  <div><button onClick=${onClose}>Close</button></div>
<//>`;

function Page({ component, route }) {
  const [error] = useErrorBoundary(console.error);
  if (error) return html`<${Heading} title="This page has a bug" lead=${String(error)} />`;
  return component ? html`<${component} ...${route} />` : html`<${Heading} title="There is no such page" />`;
}

function App() {
  const [route, setRoute] = useState(currentRoute);
  const [hasHelp, setHelp] = useState(false);
  const { lostSince, stale, isHeld, refusal } = useConnection();
  const whoami = useFetch("/v1/auth/whoami");
  const signInProblem = refusal ?? (whoami.status === 401 && whoami.problem);
  useEffect(() => addEventListener("hashchange", () => setRoute(currentRoute())), []);
  const hasFaults = Boolean(whoami.headers?.has("kv-faults"));
  const pages = hasFaults ? DEMO_PAGES : PAGES;
  useShortcuts(pages, () => setHelp(true));
  const [section, component] = DETAILS.get(route.page) ?? [route.page, pages.find(([page]) => page === route.page)?.[3]];
  return html`
    <header class="top">
      <button class="unseen" onClick=${() => document.querySelector("main").focus()}>Skip to the content</button>
      <a class="brand" href="#/overview"><img src="icon.svg" alt="" width="18" height="18" />Troupe</a>
      <nav aria-label="Pages">
        ${pages.map(([page, name]) => html`<a href="#/${page}" aria-current=${page === section ? "page" : null}>${name}</a>`)}
      </nav>
      <${Field} label=${innerWidth < 1500 ? "Search" : "Key, Region, actor, trace"} onEnter=${(text) => text && (location.hash = search(text))} />
      <button title="Hold the page still (Space)" aria-pressed=${String(isHeld)} onClick=${toggleHold}>${isHeld ? "Held" : lostSince ? "✕ Lost" : stale ? "▲ Stale" : "● Live"}</button>
      <button aria-label="Switch between light and dark" onClick=${toggleTheme}>◐</button>
      ${token && whoami.data && html`<button title="Sign out ${whoami.data.user}" aria-label="Sign out" onClick=${() => switchTo("")}>⏻</button>`}
      <button aria-label="Keyboard shortcuts" onClick=${() => setHelp(true)}>?</button>
    </header>
    ${lostSince && html`<p class="lost" role="alert">✕ No connection since ${time(lostSince)}. Trying again.</p>`}
    ${!lostSince && stale && html`<p class="stale" role="alert">▲ Some figures have not been updated since ${time(stale.failedAt)}: ${stale.problem.detail}</p>`}
    <main tabindex="-1">
      ${signInProblem ? html`<${SignIn} problem=${signInProblem} />` : (component || whoami.path) && html`<${Page} key=${route.page + route.id} component=${component} route=${{ ...route, hasFaults }} />`}
    </main>
    ${hasHelp && html`<${Help} pages=${pages} onClose=${() => setHelp(false)} />`}
    <svg class="unseen" aria-hidden="true">
      <pattern id="hatch" width="5" height="5" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
        <rect width="5" height="5" /><line y2="5" />
      </pattern>
    </svg>`;
}

if (localStorage.theme) document.documentElement.dataset.theme = localStorage.theme;
document.body.replaceChildren();
render(html`<${App} />`, document.body);
