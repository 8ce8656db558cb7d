// Asks for a token, on a node that requires credentials.
import { useState } from "../vendor/hooks.js";
import { send } from "../live.js";
import { Card, Heading, Problem, html } from "../parts.js";
import { switchTo, token } from "../token.js";

export function SignIn({ problem }) {
  const [refusal, setRefusal] = useState(token ? problem : null);
  const submit = async (event) => {
    event.preventDefault();
    const typed = event.target.elements.token.value.trim();
    const reply = await send({ path: "/v1/auth/whoami", headers: { Authorization: `Bearer ${typed}` } });
    if (reply.problem) setRefusal(reply.problem);
    else switchTo(typed);
  };
  return html`<${Heading} title="Sign in" lead="This tab keeps your token until you close it or sign out." />
    <${Card}>
      <form class="body stack tight" onSubmit=${submit}>
        <div class="row">
          <input class="grow" name="token" type="password" aria-label="Token" placeholder="Token" autocomplete="off" required />
          <button class="primary">Sign in</button>
        </div>
        <${Problem} problem=${refusal} />
        <p class="soft">An administrator creates one with <code>troupe auth token create USER</code>.</p>
      </form>
    <//>`;
}
