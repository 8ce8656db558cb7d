// The token of this tab. It is not a cookie, so the browser never adds it to another page's request.

export const token = sessionStorage.token ?? "";
export const authorization = token ? { Authorization: `Bearer ${token}` } : {};

/** Starts again with another token, or with none. */
export function switchTo(next) {
  sessionStorage.token = next;
  location.reload();
}
