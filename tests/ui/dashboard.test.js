// Opens every page of the dashboard in Chromium, against live clusters. Run it with `make test-ui`.
import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { LISTS, columns, excuse, flaws, heading, newWindow, open, picture, show } from "./browser.js";
import { Cluster, PREFIXES, until } from "./cluster.js";

const ROOT = process.env.TROUPE_ROOT;
const REGIONS = Number(process.env.UI_REGIONS ?? 10_000);

/** Waits until these columns show the rows that `expected` makes from the API's response at `path`. */
async function assertShows(page, names, cluster, path, expected) {
  let [shown, wanted] = [];
  const cell = (value) => (typeof value === "number" ? value.toLocaleString("en") : value);
  await until(`${names} match`, async () => {
    wanted = expected(await cluster.get(path)).map((row) => row.map(cell).join(" | "));
    shown = await columns(page, ...names);
    return wanted.length > 0 && String(shown) === String(wanted);
  }).catch(() => assert.deepEqual(shown, wanted.length ? wanted : ["at least one row"]));
}

async function assertPaintsQuickly(cluster) {
  const page = await open(cluster, "overview");
  const millis = await until("the page is painted", () => page.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime));
  const loaded = await page.evaluate(() => performance.getEntriesByType("navigation")[0].domContentLoadedEventEnd);
  console.log(`first paint after ${Math.round(millis)} ms, scripts running after ${Math.round(loaded)} ms`);
  assert.ok(millis < 1000 && loaded < 1000);
}

test("the scripts are within their budget", () => {
  const folder = path.join(ROOT, "http_api/ui");
  const scripts = fs.readdirSync(folder, { recursive: true }).filter((name) => name.endsWith(".js"));
  const bytes = scripts.reduce((total, name) => total + gzipSync(fs.readFileSync(path.join(folder, name))).length, 0);
  console.log(`${scripts.length} scripts, ${bytes} bytes gzipped`);
  assert.ok(bytes <= 120_000);
});

describe("a shop on three nodes", () => {
  const cluster = new Cluster();
  const moveLeader = async (key, store) => {
    const { id, leader } = await cluster.regionOf(key);
    if (leader.store !== store) await cluster.request("POST", `/v1/regions/${id}/transfer-leader?wait=20s`, { store });
    return id;
  };
  /** Writes through node 1 to a Region that node 2 leads, and returns the complete trace. */
  const tracedPut = async () => {
    const { response } = await cluster.request("PUT", "/v1/kv/keys/order/77777", "{}", { "Kv-Trace": "1" });
    return until("all replicas have applied the write", async () => {
      const trace = await cluster.get(response.headers.get("kv-trace-url"));
      return trace.spans.filter((span) => span.name === "EntriesApplied").length === 3 && trace;
    });
  };
  const freeStreams = async () => {
    const streams = await Promise.all(Array.from({ length: 16 }, () => fetch(`${cluster.url}/v1/stream?topics=log`)));
    await Promise.all(streams.map((stream) => stream.body.cancel()));
    // The node notices that a client has left with its next heartbeat or two.
    await sleep(5000);
    return streams.filter((stream) => stream.ok).length;
  };
  let region;
  before(() => cluster.start("--set", "http.slow-request=50ms", "--set", "schedule.hot-requests=30", "--set", "schedule.cooldown=10m"));
  after(() => cluster.stop());

  test("the first paint takes under a second", () => assertPaintsQuickly(cluster));

  test("a query shows exact numbers, a plot and its cost", async () => {
    const totals = [["Oslo", "0.1"], ["Oslo", "1200.20000000000000000001"], ["Lima", "830.5"], ["Pune", "-75"]];
    for (const [i, [city, total]] of totals.entries()) await cluster.request("PUT", `/v1/kv/keys/sale/${i}`, `{"city":"${city}","total":${total}}`);
    const page = await open(cluster, "query");
    await page.getByRole("textbox", { name: "Query" }).fill('{"from": {"prefix": "sale/"}, "group_by": "json.city", "agg": [{"sum": "json.total"}], "explain": true}');
    await page.getByRole("button", { name: "Run" }).click();
    await heading(page, "3 rows from 4 documents");
    assert.deepEqual(await columns(page, "json.city", "sum(json.total)"), ["Lima | 830.5", "Oslo | 1200.30000000000000000001", "Pune | -75"]);
    assert.equal(await page.getByRole("img", { name: /^Bars/ }).locator("rect").count(), 3);
    assert.deepEqual(await flaws(page), []);
    await picture(page, "query");
  });

  test("figures equal those of the API", async () => {
    const keys = [...PREFIXES.slice(1), "order/4", "order/6", "order/8", "order/9", "catalog/7"];
    await cluster.request("POST", `/v1/regions/${(await cluster.regionOf("a")).id}/split?wait=20s`, { keys });
    const page = await open(cluster, "overview");
    await until("every Store has all Regions", async () => (await cluster.get("/v1/stores")).items.every((store) => store.regions === 14));
    await assertShows(page, ["Store", "Leaders", "Replicas"], cluster, "/v1/stores", ({ items }) => items.map((it) => [`Store ${it.id}`, it.leaders, it.regions]));
    await show(page, cluster, "regions");
    await assertShows(page, ["Space", "Leader", "Keys"], cluster, "/v1/regions", ({ items }) =>
      items.map((it) => [it.range.space, `Store ${it.leader?.store}`, it.approximate_keys]));
    const { id } = await cluster.regionOf("a");
    await show(page, cluster, `region/${id}`);
    await assertShows(page, ["Replica", "Term", "Last entry", "Applied"], cluster, `/v1/regions/${id}`, ({ replicas }) =>
      replicas.map((it) => [`store-${it.store}/region-${id}`, Number(it.term), Number(it.last_index), Number(it.applied)]));
    await show(page, cluster, "placement");
    await assertShows(page, ["Name", "Running", "Done", "Failed"], cluster, "/v1/schedulers", ({ items }) =>
      items.map((it) => [it.name, it.running, it.succeeded, it.failed]));
    await show(page, cluster, "settings?find=schedule.cooldown");
    await assertShows(page, ["Value"], cluster, "/v1/config/explain", ({ items }) => items.filter((it) => it.key === "schedule.cooldown").map((it) => [it.value]));
    await show(page, cluster, "overview");
    cluster.startLoad();
    await until("the rate of writes matches", async () => {
      const { per_second } = (await cluster.get("/v1/nodes")).traffic.writes;
      return per_second > 10 && (await page.textContent('[data-figure="Writes"]')) === Math.round(per_second).toLocaleString("en");
    });
  });

  test("a change shows its curl line first", async () => {
    region = await moveLeader("order/7", 3);
    const page = await open(cluster, `region/${region}`);
    await page.getByRole("button", { name: "Move the leader to Store 2" }).click();
    assert.equal(await page.textContent("dialog pre"), `curl ${cluster.url}/v1/regions/${region}/transfer-leader -d '{"store":2}'`);
    await page.getByRole("button", { name: "Send the request" }).click();
    await page.getByRole("row", { name: /^store-2.* leader/ }).waitFor();
    await show(page, cluster, "settings?find=gc.life-time");
    await page.getByRole("button", { name: "Change gc.life-time" }).click();
    await page.getByLabel("Value").fill("2h");
    await page.keyboard.press("Enter");
    await page.getByRole("row", { name: /gc.life-time not set 2h/ }).waitFor();
  });

  test("an actor's recording is saved", async () => {
    const page = await open(cluster, "actors");
    await page.getByRole("button", { name: "Save a recording" }).click();
    await page.getByRole("button", { name: "Send the request" }).click();
    assert.ok(fs.existsSync((await page.getByText(/^troupe debug replay/).textContent()).split(" ").at(-1)));
  });

  test("a traced put accounts for its time within 10%", async () => {
    const shares = [];
    for (let i = 0; i < 21; i++) {
      const { path, spans } = await tracedPut();
      assert.equal(new Set(spans.map((span) => span.to.node)).size, 3);
      const explained = path.filter((step) => step.activity !== "unknown").reduce((sum, step) => sum + step.to_us - step.from_us, 0);
      shares.push(Math.round((100 * explained) / spans[0].done_us));
    }
    shares.sort((a, b) => a - b);
    console.log(`explained, in %: ${shares.join(" ")}`);
    assert.ok(shares[10] >= 90 && shares[20] <= 100);
  });

  test("every page works at two widths and in both themes", async () => {
    const begin = async () => (await cluster.request("POST", "/v1/txns", { mode: "pessimistic", lock_wait: "20s" })).txn;
    const lock = (txn, key) => cluster.request("POST", `/v1/txns/${txn}/ops?timeout=30s`, { ops: [{ put: { key, value: "1" } }] });
    const [first, second] = [await begin(), await begin()];
    await Promise.all([lock(first, "account/ada"), lock(second, "account/bob")]);
    const transactions = await open(cluster, "transactions");
    const waiting = lock(first, "account/bob");
    await heading(transactions, "1 transaction is waiting for a lock");
    await transactions.close();
    await Promise.all([waiting, lock(second, "account/ada")]);
    for (const [width, colorScheme] of [[1024, "light"], [1024, "dark"], [1920, "light"], [1920, "dark"], [1440, "light"]]) {
      // Each page opens a stream, and two quick rounds would exceed the node's limit.
      await until("all streams are free", async () => (await freeStreams()) === 16);
      const [trace, other] = [await tracedPut(), await tracedPut()];
      const details = { trace: `trace/${trace.id}`, waterfall: `trace/${trace.id}?view=waterfall&with=${other.id}`, region: `region/${region}`, keyspace: "keyspace?last=2m", settings: "settings?find=schedule." };
      const page = await (await newWindow({ width, colorScheme })).newPage();
      for (const [name, route] of Object.entries({ ...Object.fromEntries(LISTS.map((name) => [name, name])), ...details })) {
        assert.deepEqual(await flaws(await show(page, cluster, route)), [], `${name} at ${width} px`);
        if (width === 1440 && name === "overview") await until("the lines are drawn", () => page.$eval(".tile polyline", (line) => line.points.length > 3));
        if (width === 1440) await picture(page, name);
        else if (["overview", "actors", "trace"].includes(name) && colorScheme === "dark" && width === 1024) await picture(page, `${name}-dark`);
      }
      await page.close();
    }
    assert.deepEqual((await cluster.get("/v1/nodes")).items.flatMap((node) => node.figures.crashes), []);
  });

  test("eight tabs are live at once", async () => {
    const context = await newWindow();
    const tabs = [];
    for (const route of ["keyspace", "placement", "logs", "regions", "traces", "transactions", "overview", "actors"]) {
      tabs.push(await show(await context.newPage(), cluster, route));
    }
    const before = await tabs[7].textContent(".heading p");
    await until("the last tab is updated", async () => (await tabs[7].textContent(".heading p")) !== before);
    await show(tabs[0], cluster, "settings");
  });

  test("closed tabs leave no stream behind", async () => {
    const page = await open(cluster, "actors");
    await until("the tab has the only stream", async () => (await freeStreams()) === 15);
    await page.close();
    await until("all streams are free", async () => (await freeStreams()) === 16);
  });

  test("a binary key in the heat map leads to its Region", async () => {
    const [first] = (await cluster.get("/v1/regions?space=raw&key=a")).items;
    await cluster.request("POST", `/v1/regions/${first.id}/split?wait=20s`, { keys: [{ hex: "80" }, { hex: "90" }] });
    const page = await open(cluster, "keyspace?last=2m");
    const row = page.locator('a[href*="start=80&kenc=hex"]');
    await until("its row appears", async () => (await cluster.request("PUT", "/v1/raw/keys/81?kenc=hex", "1")) && row.count());
    await row.dispatchEvent("click");
    assert.equal(await page.locator("tbody code").first().textContent(), "\\x80");
  });

  test("a slow disk is found in four looks", async (t) => {
    t.after(() => cluster.slowDisk(0));
    await moveLeader("order/7", 2);
    const page = await open(cluster, "overview");
    cluster.slowDisk(40);
    await heading(page, "Store 2 is waiting for its disk");
    await picture(page, "slow-disk");
    await page.getByRole("link", { name: "See the actors" }).click();
    await heading(page, "store-2/log-writer is waiting for its disk");
    // Requests wait for the slow disk only if their majority needs it.
    cluster.signal(3, "SIGSTOP");
    t.after(() => cluster.signal(3, "SIGCONT"));
    cluster.slowDisk(150);
    await page.keyboard.type("gt");
    await heading(page, "Slow requests spend their time on the disk of Store 2");
    await page.getByRole("row", { name: "the disk of Store 2" }).first().getByRole("link").click();
    await heading(page, /^This request waited .* for the disk of Store 2$/);
    await picture(page, "slow-trace");
    await (await open(cluster, "overview")).getByText("was the disk of Store 2").waitFor();
  });

  test("a crash and a quarantine are shown", async () => {
    // Nothing outside a node can crash an actor, so this changes a real response on its way to the page.
    const nodes = await cluster.get("/v1/nodes?actors=96");
    const { figures } = nodes.items[0];
    const actor = Object.assign(figures.kinds.find(({ kind }) => kind === "region_peer").actors[0], { state: "quarantined", restarts: 3 });
    figures.crashes.push({ ...actor, actor: actor.id, at: new Date().toISOString(), verdict: "quarantine", panic: "a write became durable twice" });
    const context = await newWindow();
    await context.addInitScript((body) => {
      const { get } = Object.getOwnPropertyDescriptor(MessageEvent.prototype, "data");
      const changed = (data) => (data?.topic === "nodes?actors=96" ? { ...data, body } : data);
      Object.defineProperty(MessageEvent.prototype, "data", { get() { return changed(get.call(this)); } });
    }, nodes);
    const page = await show(await context.newPage(), cluster, "actors");
    await heading(page, `${actor.name} is out of service`);
    await page.getByRole("row", { name: /Quarantine a write became durable twice/ }).waitFor();
    assert.deepEqual(await flaws(page), []);
  });

  test("a silent node and a lost connection are shown", async () => {
    await cluster.stopLoad();
    const page = await open(cluster, "actors");
    cluster.signal(3, "SIGKILL");
    await page.getByText("✕ It does not respond").waitFor();
    await show(page, cluster, "overview");
    await heading(page, /^(Store|Node) 3 does not respond/);
    cluster.signal(1, "SIGSTOP");
    await page.getByText("No connection since").waitFor();
    cluster.signal(1, "SIGCONT");
    await page.getByText("No connection since").waitFor({ state: "detached" });
    await show(page, cluster, "regions");
    await page.getByRole("button", { name: "● Live" }).waitFor();
    cluster.signal(2, "SIGKILL");
    await page.getByText("Some figures have not been updated since").waitFor();
  });
});

describe("a cluster with TLS", () => {
  const cluster = new Cluster();
  before(() => cluster.start("--tls"));
  after(() => cluster.stop());

  test("a tab signs in with a token, and is signed out once that is revoked", async () => {
    const page = await (await newWindow()).newPage();
    const signIn = async (token) => {
      await page.getByLabel("Token").fill(token);
      await page.getByRole("button", { name: "Sign in" }).click();
    };
    await page.goto(`${cluster.url}/ui/#/regions`);
    await signIn("troupe_wrong");
    await page.getByText("The token is unknown").waitFor();
    await picture(page, "sign-in");
    await signIn(cluster.auth("token", "create", "admin"));
    await page.waitForSelector("main table");
    assert.deepEqual(await page.context().cookies(), []);
    cluster.auth("token", "revoke", JSON.parse(cluster.auth("token", "list", "-o", "json")).items[0].id);
    await heading(page, "Sign in");
    excuse("status of 401");
  });
});

describe(`${REGIONS} Regions`, () => {
  const cluster = new Cluster();
  before(() => cluster.start("--regions", String(REGIONS / 2), "--fixed-regions"));
  after(() => cluster.stop());

  test("pages stay small, and let the replicas sleep", async () => {
    const awake = async () => (await cluster.get("/v1/nodes")).items.flatMap((node) => node.figures?.kinds ?? [])
      .filter(({ kind }) => kind === "region_peer").reduce((sum, kind) => sum + kind.count - kind.asleep, 0);
    await until("the replicas sleep", async () => (await awake()) < 100, REGIONS / 80);
    const page = await (await newWindow()).newPage();
    for (const route of LISTS.filter((name) => name !== "data")) {
      assert.deepEqual(await flaws(await show(page, cluster, route)), [], route);
      assert.ok((await page.locator("main *").count()) < 4000, route);
      if (route === "actors") await picture(page, `actors-${REGIONS}`);
    }
    assert.ok((await awake()) < 100);
  });

  // While a new cluster elects its leaders, the browser hardly gets a core.
  test("the first paint takes under a second", () => assertPaintsQuickly(cluster));
});
