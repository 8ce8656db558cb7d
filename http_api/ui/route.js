// The address of a page is `#/page/id?parameters`, so that every view can be bookmarked.

export function currentRoute() {
  const [, page, id = "", query] = location.hash.match(/^#\/([a-z]*)(?:\/(\w*))?(?:\?(.*))?$/) ?? [];
  return { page: page || "overview", id, params: Object.fromEntries(new URLSearchParams(query)) };
}

/** Formats the parameters that have a value as a query string, with its question mark. */
export function query(params) {
  const text = new URLSearchParams(Object.entries(params).filter(([, value]) => value != null && value !== "")).toString();
  return text && `?${text}`;
}

export const link = (path, params = {}) => `#/${path}${query(params)}`;

/** Returns a link to the current page with some parameters changed. */
export function changed(change) {
  const { page, id, params } = currentRoute();
  return link(id ? `${page}/${id}` : page, { ...params, ...change });
}

export const change = (params) => location.replace(changed(params));

/** Returns the timestamp in `text`, which may be a line of TiDB's slow log. It stays text, because it exceeds 2^53. */
export const startTs = (text) => text.match(/^\s*(\d{17,20})\s*$/)?.[1] ?? text.match(/txn_?start_?ts\W*(\d+)/i)?.[1];

/** Guesses from its form what `text` names. Anything else is taken for a key. */
export function search(text) {
  const region = text.match(/^(?:region[ -]?)?(\d{1,15})$/i);
  if (/^[0-9a-f]{16}$/.test(text)) return link(`trace/${text}`);
  if (startTs(text)) return link(`calls/${startTs(text)}`);
  if (region) return link(`region/${region[1]}`);
  return /^(store-\d|link-\d|pd(\/|$))/.test(text) ? link("actors", { find: text }) : link("data", { prefix: text });
}
