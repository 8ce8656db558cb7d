// Browses keys by folder, beside a panel for one key, an import or any request.
import { useEffect, useRef, useState } from "../vendor/hooks.js";
import { fromApi, keyFromParams, keyParams, keyText, keyToApi, toHex, utf8 } from "../binary.js";
import { distinctKeys, keyName } from "../format.js";
import { useFetch } from "../live.js";
import { Card, Choice, Field, Heading, Table, html } from "../parts.js";
import { change, changed, query } from "../route.js";
import { Console } from "./console.js";
import { Import } from "./import.js";
import { Key, NewKey } from "./key.js";
import { excerpt } from "./key-value.js";

const PAGE = 25;
const DELIMITERS = { "/": "Folders by /", ":": "By :", none: "Flat" };
const NO_PANEL = { ...keyParams("key", null), panel: null };

const folderLink = (prefix) => changed({ ...NO_PANEL, ...keyParams("prefix", prefix), cursor: null });
const keyLink = (key) => changed({ ...NO_PANEL, ...keyParams("key", key) });

/** Returns the length of each folder that `prefix` passes through. */
const folderEnds = (prefix, delimiter) => (delimiter ? [...prefix.keys()].filter((at) => prefix[at] === delimiter[0]).map((at) => at + 1) : []);

function Path({ prefix, delimiter }) {
  const ends = [...new Set([0, ...folderEnds(prefix, delimiter), prefix.length])];
  const name = (at) => (at ? keyName(keyToApi(prefix.slice(ends[at - 1], ends[at])), 40) : "All keys");
  return html`<div class="path body" role="navigation" aria-label="Folders">
    ${ends.map((end, at) => (end < prefix.length ? html`<a href=${folderLink(prefix.slice(0, end))}>${name(at)}</a>` : html`<b>${name(at)}</b>`))}
  </div>`;
}

/** Returns the folders and keys of a page in order, named without the first `skipped` bytes. */
function entries({ items, folders = [] }, skipped) {
  const all = [...folders.map((key) => ({ key, isFolder: true })), ...items]
    .map((it) => ({ ...it, key: fromApi(it.key), hex: toHex(fromApi(it.key)) }))
    .sort((a, b) => (a.hex < b.hex ? -1 : 1));
  const names = distinctKeys(all.map(({ key }) => keyToApi(key.length > skipped ? key.slice(skipped) : key)));
  return all.map((it, at) => ({ ...it, name: names[at] }));
}

function Listing({ page, space, prefix, delimiter, cursor, chosen }) {
  const next = page.data?.next_cursor;
  const footer = (next || cursor) && html`<div class="row">
    ${cursor && html`<a href=${changed({ cursor: null })}>First page</a>`}
    ${next && html`<a href=${changed({ cursor: next })}>Next page</a>`}
    ${cursor && space === "kv" && html`<span>All pages show the moment at which the first was read.</span>`}
  </div>`;
  const empty = next ? "This page is empty. Go on to the next."
    : cursor ? "There are no more keys."
    : prefix.length ? "No key starts with this prefix."
    : "There is no data yet. Create a key, import a file, or send the prepared request.";
  return html`<${Card} kind="listing" footer=${footer}>
    <${Path} prefix=${prefix} delimiter=${delimiter} />
    <${Table} source=${page} rows=${page.data && entries(page.data, folderEnds(prefix, delimiter).at(-1) ?? 0)} empty=${empty}
      mark=${(it) => !it.isFolder && it.hex === chosen && "chosen"} columns=${[
      ["Key", (it) => (it.isFolder ? html`<a href=${folderLink(it.key)}><code><b>${it.name}</b></code></a>` : html`<a href=${keyLink(it.key)}><code>${it.name}</code></a>`)],
      ["Value", (it) => (it.isFolder ? html`<span class="soft">Folder</span>` : html`<code class="soft excerpt">${excerpt(it.value)}</code>`)],
    ]} />
  <//>`;
}

/** Moves the focus to a panel that opens, and back to the list when the link that had it is gone. */
function useFocus(panel, place) {
  const [element, isFirst] = [useRef(), useRef(true)];
  useEffect(() => {
    if (panel) element.current.querySelector(".panel").focus();
    else if (!isFirst.current && document.activeElement === document.body) element.current.focus();
    isFirst.current = false;
  }, [panel, place]);
  return element;
}

export function Data({ params }) {
  const space = params.space === "raw" ? "raw" : "kv";
  const by = Object.hasOwn(DELIMITERS, params.by) ? params.by : "/";
  const [prefix, key, delimiter] = [keyFromParams("prefix", params), keyFromParams("key", params), by === "none" ? null : utf8(by)];
  const [writes, setWrites] = useState(0);
  const onWrite = () => setWrites((count) => count + 1);
  const path = `/v1/${space}/scan${query({ prefix: toHex(prefix), delimiter: delimiter && toHex(delimiter), kenc: "hex", cursor: params.cursor, limit: PAGE })}`;
  const page = useFetch(path, writes);
  const panel = key.length ? `key ${toHex(key)}` : ["new", "import"].includes(params.panel) ? params.panel : null;
  const element = useFocus(panel, path);
  const close = html`<a href=${changed(NO_PANEL)}>Close</a>`;
  const shared = { space, close, onWrite };
  const isEmpty = space === "kv" && !prefix.length && !params.cursor && page.data?.stopped_by === "end" && !page.data.items.length && !page.data.folders?.length;
  return html`
    <${Heading} title="Browse and change your data" lead="The kv space has transactions and versions. The raw space has neither, and is faster." />
    <div class="row toolbar">
      <${Choice} label="Space" options=${{ kv: "kv", raw: "raw" }} value=${space} onChange=${(space) => change({ ...keyParams("key", null), space, cursor: null })} />
      <${Choice} label="Folders" options=${DELIMITERS} value=${by} onChange=${(by) => change({ by, cursor: null })} />
      <${Field} label="Key prefix" value=${keyText(prefix) ?? ""} onEnter=${(text) => (location.hash = folderLink(utf8(text)))} />
      <a class="button" href=${changed({ ...NO_PANEL, panel: "new" })}>New key</a>
      <a class="button" href=${changed({ ...NO_PANEL, panel: "import" })}>Import a file</a>
    </div>
    <div class="split halves ${panel ? "has-panel" : ""}" ref=${element} tabindex="-1">
      <${Listing} page=${page} space=${space} prefix=${prefix} delimiter=${delimiter} cursor=${params.cursor} chosen=${toHex(key)} />
      <div class="panel stack" key="${space} ${panel}" tabindex="-1">
        ${!panel ? html`<${Console} isEmpty=${isEmpty} onWrite=${onWrite} />`
          : panel === "import" ? html`<${Import} ...${shared} prefix=${keyText(prefix) ?? ""} />`
          : panel === "new" ? html`<${NewKey} ...${shared} prefix=${prefix} linkTo=${keyLink} />`
          : html`<${Key} ...${shared} name=${key} />`}
      </div>
    </div>`;
}
