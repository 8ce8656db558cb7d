// Tests the overview's charts, and the pages for jobs, indexes and users.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { columns, excuse, flaws, heading, open, show } from "./browser.js";
import { Cluster, until } from "./cluster.js";
import { call, message } from "./grpc.js";

const HOSTILE = "<img src=x onerror=alert(1)>";

async function confirm(page, name) {
  await page.getByRole("button", { name }).click();
  await page.getByRole("button", { name: "Send the request" }).click();
}

async function assertShowsAsText(page) {
  await page.getByText(HOSTILE).first().waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.deepEqual(await flaws(page), []);
}

describe("a cluster with a past", () => {
  const cluster = new Cluster();
  const change = async (method, path, body) => {
    const reply = await cluster.request(method, path, body);
    assert.ok(reply.response.ok, JSON.stringify(reply));
    return reply;
  };
  before(() => cluster.start());
  after(() => cluster.stop());

  test("a failing job shows its whole error, and can be paused, resumed and deleted", async () => {
    const page = await open(cluster, "jobs");
    await page.getByText("There are no jobs").waitFor();
    // Nothing listens on port 1.
    await change("POST", "/v1/feeds", { name: "hook", to: "http://127.0.0.1:1/", range: { prefix: HOSTILE } });
    await change("PUT", `/v1/kv/keys/${encodeURIComponent(HOSTILE)}1`, "{}");
    await show(page, cluster, "jobs?job=hook");
    await heading(page, "1 job needs attention");
    await until("the error is shown", async () => (await page.textContent("main pre")) === (await cluster.get("/v1/jobs/hook")).error);
    await assertShowsAsText(page);
    await confirm(page, "Pause hook");
    await confirm(page, "Resume hook");
    await page.getByRole("button", { name: "Pause hook" }).waitFor();
    await confirm(page, "Delete hook");
    await page.getByText("There are no jobs").waitFor();
    await show(page, cluster, `jobs?job=${encodeURIComponent(HOSTILE)}`);
    await assertShowsAsText(page);
    // The details of the job may have been requested just after it was deleted.
    excuse("status of 404");
  });

  test("a changefeed shows its lag, is a problem once it is far behind, and cannot be changed here", async () => {
    const save = async (state) => {
      const hourAgo = Number(BigInt((await cluster.get("/v1/ts")).ts) - (3_600_000n << 18n));
      const info = JSON.stringify({ "sink-uri": "mysql://root:secret@db:3306/", "start-ts": hourAgo, state });
      const put = message({ 1: Buffer.from("/tidb/cdc/default/default/changefeed/info/copy"), 2: Buffer.from(info) });
      assert.notEqual((await call(cluster.nodes[0].grpc, "etcdserverpb.KV/Put", put)).length, 0);
    };
    await save("normal");
    const page = await open(cluster, "overview");
    await page.locator('[data-kind="job_failing"]', { hasText: "ticdc.copy" }).getByRole("link").click();
    await page.getByText(/minutes behind; check that TiCDC is running/).first().waitFor();
    await page.getByText("mysql://db:3306").first().waitFor();
    assert.match((await columns(page, "Name", "Lag")).join(), /^ticdc\.copy \| 6\d min$/);
    assert.equal(await page.getByRole("button", { name: /^(Pause|Delete) / }).count(), 0);
    assert.deepEqual(await flaws(page), []);
    assert.equal((await cluster.request("POST", "/v1/jobs/ticdc.copy/pause")).code, "JOB_CONFLICT");
    assert.equal((await cluster.request("DELETE", "/v1/jobs/ticdc.copy")).code, "JOB_CONFLICT");
    await save("removed");
    await page.getByText("There are no jobs").waitFor();
  });

  test("an index shows its definition, and can be dropped", async () => {
    await change("PUT", "/v1/indexes/by-city", { prefix: HOSTILE, fields: ["json.city"] });
    const page = await open(cluster, "indexes");
    assert.deepEqual(await columns(page, "Name", "Prefix", "Fields"), [`by-city | ${HOSTILE} | json.city`]);
    await assertShowsAsText(page);
    await confirm(page, "Drop by-city");
    await heading(page, "There are no indexes");
  });

  test("users, grants and tokens are shown, but no secret, and only to administrators", async () => {
    await change("PUT", "/v1/auth/roles/shop", { grants: [{ space: "kv", prefix: HOSTILE, allow: "write" }] });
    await change("PUT", "/v1/auth/users/ann", { roles: ["shop"] });
    const { id, token } = await change("POST", "/v1/auth/tokens", { user: "ann" });
    const page = await open(cluster, "users");
    await page.getByRole("cell", { name: id, exact: true }).waitFor();
    await assertShowsAsText(page);
    assert.ok((await columns(page, "User", "Roles")).includes("ann | shop"));
    assert.ok(!(await page.content()).includes(token));
    await page.context().setExtraHTTPHeaders({ authorization: `Bearer ${token}` });
    await page.reload();
    await heading(page, "Only administrators may see all users");
    await assertShowsAsText(page);
    await show(page, cluster, "jobs");
    await page.getByText("Only administrators may see jobs").waitFor();
    excuse("status of 403");
  });

  test("the charts show what happened before the page was opened", async () => {
    await change("PUT", "/v1/kv/keys/early", "1");
    await until("all nodes have samples", async () => {
      const { traffic } = await cluster.get("/v1/nodes/history");
      return traffic.nodes.includes(3) && traffic.writes.per_second.some((rate) => rate > 0);
    });
    for (const width of [1440, 390]) {
      const page = await open(cluster, "overview", { width });
      const chart = page.getByRole("img", { name: /^Writes over time/ });
      await until("the writes are drawn", () => chart.evaluate((svg) => [...svg.querySelectorAll("polyline")].some((line) => [...line.points].some(({ y }) => y < 100))));
      await until("every node shows its memory", async () => (await columns(page, "Node", "Memory")).filter((row) => /^Node \d \| [\d.]+ [MG]iB/.test(row)).length === 3);
      await chart.press("ArrowLeft");
      await page.getByText(/^Figures at /).waitFor();
      await page.getByRole("button", { name: "24 h" }).click();
      await page.getByText("A point covers 6 min").waitFor();
      assert.equal(await page.locator(".history").evaluate((card) => card.scrollWidth > card.clientWidth), false);
      await page.close();
    }
  });

  test("a node that does not respond is named", async () => {
    cluster.signal(3, "SIGSTOP");
    try {
      const page = await open(cluster, "overview");
      await page.locator(".history").getByText("Node 3 did not respond").waitFor();
    } finally {
      cluster.signal(3, "SIGCONT");
    }
  });
});
