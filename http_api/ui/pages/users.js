// Who may do what? The cluster stores no token, so this page has only their ids to show.
import { useState } from "../vendor/hooks.js";
import { count, keyName, plural, size, spaceName, time } from "../format.js";
import { useFetch, usePoll } from "../live.js";
import { Action, Card, Field, Heading, Problem, Table, html } from "../parts.js";
import { change } from "../route.js";

const POLL_MS = 10_000;
const SHOWN = 100;
const CLUSTER_LEVELS = { none: "–", monitor: "see figures without keys", admin: "everything" };

function limits({ limits: { requests_per_second, bytes_per_second, connections } }) {
  const set = [requests_per_second && `${count(requests_per_second)} requests/s`, bytes_per_second && `${size(bytes_per_second)}/s`, connections && plural(connections, "connection")];
  return set.filter(Boolean).join(", ") || "–";
}

const grant = (it) => html`<div>${it.allow} ${it.prefix === "" ? `all ${spaceName(it)} keys` : html`${spaceName(it)} keys under <code>${keyName(it.prefix, 200)}</code>`}</div>`;

const ROLE_COLUMNS = [
  ["Role", (role) => role.name, "nowrap"],
  ["Cluster", (role) => CLUSTER_LEVELS[role.cluster]],
  ["Grants", (role) => (role.grants.length ? role.grants.map(grant) : "–")],
  ["Shared limits per node", limits],
];

/** A table of the items in which one of `names` contains `find`. */
function List({ title, source, find = "", names, empty, columns }) {
  const rows = source.data?.items.filter((item) => names(item).some((name) => name.includes(find)));
  return html`<${Card} title=${title} note=${rows?.length > SHOWN && `${SHOWN} of ${count(rows.length)}`}>
    ${rows && source.problem && html`<div class="body"><${Problem} problem=${source.problem} /></div>`}
    <${Table} source=${source} rows=${rows} limit=${SHOWN} empty=${find ? "Nothing matches." : empty} columns=${columns} />
  <//>`;
}

function Everyone({ users, find }) {
  const [version, setVersion] = useState(0);
  // Asked only once the users have arrived, so that a visitor is refused once and not three times.
  const roles = usePoll(users.data && "/v1/auth/roles", POLL_MS);
  const tokens = usePoll(users.data && "/v1/auth/tokens", POLL_MS, version);
  const revoke = ({ id }) =>
    html`<${Action} label="Revoke" title="Revoke token ${id}" request=${{ method: "DELETE", path: `/v1/auth/tokens/${id}` }} onDone=${() => setVersion(version + 1)} />`;
  return html`
    <${List} title="Users" source=${users} find=${find} names=${(user) => [user.name, ...user.roles]} empty="There are no users." columns=${[
      ["User", (user) => user.name, "nowrap"],
      ["Roles", (user) => user.roles.join(", ") || "–"],
      ["Limits per node", limits],
    ]} />
    ${users.data && html`
      <${List} title="Roles" source=${roles} find=${find} names=${(role) => [role.name]} empty="There are no roles." columns=${ROLE_COLUMNS} />
      <${List} title="Tokens" source=${tokens} find=${find} names=${(token) => [token.user, token.id]}
        empty=${html`There are no tokens. Create one with <code>troupe auth token create USER</code>.`} columns=${[
        ["Id", (token) => html`<code>${token.id}</code>`, "nowrap"],
        ["User", (token) => token.user],
        ["Created", (token) => time(token.created_at), "nowrap"],
        ["Expires", (token) => (token.expires_at ? new Date(token.expires_at).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" }) : "never"), "nowrap"],
        ["", revoke, "number"],
      ]} />`}`;
}

export function Users({ params }) {
  const [whoami, users] = [useFetch("/v1/auth/whoami"), usePoll("/v1/auth/users", POLL_MS)];
  const user = whoami.data?.user;
  if (users.status === 403) {
    return html`
      <${Heading} title="Only administrators may see all users" lead=${user && `You are signed in as ${user}.`} />
      <${List} title="Your roles" source=${{ ...whoami, data: whoami.data && { items: whoami.data.roles } }} names=${(role) => [role.name]} empty="You have no roles." columns=${ROLE_COLUMNS} />`;
  }
  const lead = whoami.data && (user ? `You are signed in as ${user}.` : "You are not signed in. Without TLS, a client that sends no token may do everything.");
  return html`
    <${Heading} title=${users.data ? `The cluster has ${plural(users.data.items.length, "user")}` : "Users"} lead=${lead}>
      <${Field} label="User, role or token id" value=${params.find} onEnter=${(find) => change({ find })} />
    <//>
    <${Everyone} users=${users} find=${params.find} />`;
}
