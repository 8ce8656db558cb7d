// Causes real problems, and follows each from the overview to its cause. Run it with `make test-ui`.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { flaws, heading, open, picture } from "./browser.js";
import { Cluster, until } from "./cluster.js";
import { call, message } from "./grpc.js";

/** No file of a bundle may contain "SECRET". */
const HOSTILE = "<img src=x onerror=alert(1)>SECRET";

/** Calls a method of TiKV's protocol, and returns whether it succeeded with an empty response. */
const callTikv = async (address, method, request) => (await call(address, `tikvpb.Tikv/${method}`, request)).equals(Buffer.alloc(5));

describe("a cluster with problems", () => {
  const cluster = new Cluster();
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "troupe-bundle-"));
  const webhook = http.createServer((request, response) => request.resume().on("end", () => response.writeHead(500).end(JSON.stringify({ detail: HOSTILE }))));
  const troupe = (...args) => new Promise((resolve) =>
    execFile(process.env.TROUPE_BIN, ["--url", cluster.url, ...args], (error, stdout, stderr) => resolve({ code: error?.code ?? 0, text: stdout + stderr })));
  const item = (page, kind) => page.locator(`[data-kind="${kind}"]`);
  const assertNoMarkup = async (page) => assert.equal(await page.locator("main img").count(), 0);
  /** Makes a bundle, and returns its exit code and its files by name. */
  const bundle = async (name) => {
    const [archive, root] = [path.join(folder, `${name}.tar.gz`), path.join(folder, name)];
    const { code } = await troupe("debug", "bundle", archive);
    fs.mkdirSync(root);
    execFileSync("tar", ["-xzf", archive, "-C", root, "--strip-components=1"]);
    const names = fs.readdirSync(root, { recursive: true }).filter((it) => it.includes("."));
    return { code, files: Object.fromEntries(names.map((it) => [it, fs.readFileSync(path.join(root, it), "utf8")])) };
  };
  before(() => cluster.start("--set", "http.slow-request=30ms", "--set", "schedule.balance=false"));
  after(async () => {
    webhook.close();
    await cluster.stop();
    fs.rmSync(folder, { recursive: true });
  });

  test("a new cluster has none", async () => {
    await until("nothing is wrong", async () => (await troupe("ctl", "problems")).code === 0);
    const page = await open(cluster, "overview", { width: 390 });
    await heading(page, "All 3 Stores are up");
    assert.deepEqual(await flaws(page), []);
  });

  test("a dead webhook is one click away", async () => {
    await once(webhook.listen(0, "127.0.0.1"), "listening");
    const to = `http://127.0.0.1:${webhook.address().port}/SECRET?key=SECRET`;
    const { response } = await cluster.request("POST", "/v1/feeds", { name: "orders", to, token: "SECRET", range: { prefix: "SECRET/" } });
    assert.ok(response.ok);
    await cluster.request("PUT", "/v1/kv/keys/SECRET/1", "SECRET");
    const page = await open(cluster, "overview");
    await item(page, "job_failing").getByText(HOSTILE).waitFor();
    await assertNoMarkup(page);
    await item(page, "job_failing").getByRole("link").click();
    await page.waitForSelector('nav a[aria-current][href="#/jobs"]');
    await page.getByText(`500 Internal Server Error: ${HOSTILE}`).first().waitFor();
    await assertNoMarkup(page);
    const { code, text } = await troupe("ctl", "problems");
    assert.equal(code, 1);
    assert.match(text, /^warning: The feed “orders” is failing$/m);
    await until("the alert's metric is set", async () =>
      (await (await fetch(`${cluster.nodes[2].url}/metrics`)).text()).includes('troupe_problems{kind="job_failing",severity="warning"} 1'));
  });

  test("a TiKV client's lock is one click away", async () => {
    const minuteAgo = BigInt((await cluster.get("/v1/ts")).ts) - (60_000n << 18n);
    const key = Buffer.from(`x\0\0\0${HOSTILE}`);
    await until("the key is locked", async () => {
      const { id, epoch, leader } = await cluster.regionOf(encodeURIComponent(HOSTILE));
      const context = message({ 1: id, 2: message({ 1: epoch.conf_ver, 2: epoch.version }), 21: 2 });
      const request = message({ 1: context, 2: message({ 1: 5, 2: key }), 3: key, 4: minuteAgo, 5: 3_600_000, 6: minuteAgo });
      return leader && callTikv(cluster.nodes[leader.store - 1].grpc, "KvPessimisticLock", request);
    });
    const page = await open(cluster, "overview");
    await item(page, "old_locks").getByText("probably belongs to a TiKV client").waitFor();
    await item(page, "old_locks").getByRole("link").click();
    await heading(page, `Transaction ${minuteAgo} holds a lock on ${HOSTILE}`);
    await page.getByRole("row", { name: `${minuteAgo} probably a TiKV client ${HOSTILE} pessimistic` }).waitFor();
    await assertNoMarkup(page);
    assert.deepEqual(await flaws(page), []);
    await picture(page, "old-lock");
  });

  test("a slow disk is one click away, also on a phone", async (t) => {
    t.after(() => cluster.stopLoad());
    t.after(() => cluster.slowDisk(0));
    cluster.slowDisk(60);
    cluster.startLoad();
    for (const width of [1440, 390]) {
      const page = await open(cluster, "overview", { width });
      await item(page, "slow_disk").getByText("Store 2 is waiting for its disk").waitFor();
      assert.deepEqual(await flaws(page), []);
      await picture(page, `problems-${width}`);
      await item(page, "slow_disk").filter({ hasText: "Store 2" }).getByRole("link").click();
      await page.getByText(/^▲ log-writer: .* ms a sync$/).first().waitFor();
    }
  });

  test("a bundle has no keys, values or secrets", async () => {
    await cluster.request("POST", `/v1/regions/${(await cluster.regionOf("SECRET")).id}/split?wait=20s`, { keys: ["SECRET/5"] });
    await cluster.request("POST", "/v1/backups", { to: "copy", key: "5ec4e7".repeat(10) + "abcd", name: "nightly", range: { prefix: "SECRET/" } });
    // The lock makes this request slow, so the slow log has it and its trace.
    await cluster.request("PUT", `/v1/kv/keys/${encodeURIComponent(HOSTILE)}?timeout=300ms`, "SECRET", { "Kv-Trace": "1" });
    const { files } = await bundle("whole");
    const expected = ["problems.json", "jobs.json", "stores.json", "last-day-from-node-1.json", ...["log.json", "metrics.txt", "settings.json"].map((it) => `node-3/${it}`)];
    for (const name of expected) assert.ok(files[name], `${name}: ${files["missing.txt"]}`);
    assert.ok(Object.keys(files).some((name) => name.startsWith("traces/")));
    assert.match(files["jobs.json"], /cannot send to http:\S+ 500 Internal Server Error"/);
    for (const [name, text] of Object.entries(files)) assert.doesNotMatch(text, /SECRET|5ec4e75ec4e7/, name);
  });

  test("the list and the bundle work without a majority", async (t) => {
    const page = await open(cluster, "actors");
    const watching = await open(cluster, "overview");
    await watching.locator('a[aria-label*="led by Store"]').first().waitFor();
    // Stopped nodes time out, which is slower than a refusal. They also keep their ports.
    t.after(() => [2, 3].forEach((node) => cluster.signal(node, "SIGCONT")));
    [2, 3].forEach((node) => cluster.signal(node, "SIGSTOP"));
    await page.getByRole("link", { name: "Overview" }).click();
    await heading(page, "The Placement Driver does not respond");
    await page.getByText(/^Not checked: .*jobs/).waitFor();
    await item(page, "pd_down").getByText("troupe recover").waitFor();
    await picture(page, "no-majority");
    await watching.getByRole("row", { name: /^Store 3 .*Does not respond/ }).waitFor();
    const first = watching.locator('a[aria-label$="without a leader"]').first();
    await first.getByText("✕").nth(1).waitFor();
    assert.equal(await first.locator("circle.fill-ink").count(), 0);
    const { code, files } = await bundle("partial");
    assert.equal(code, 6);
    assert.match(files["missing.txt"], /^node-2\/\*/m);
    assert.match(files["problems.json"], /"pd_down"/);
    assert.ok(files["node-1/log.json"]);
  });
});
