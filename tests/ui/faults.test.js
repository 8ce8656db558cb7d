// Breaks a demo through its page of faults, with each kind of fault, and follows the timeline.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { after, afterEach, before, describe, test } from "node:test";
import { LISTS, columns, excuse, flaws, heading, newWindow, open, picture, show } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const press = (page, name) => page.getByRole("button", { name, exact: true }).click();
const see = (page, name) => page.getByRole("link", { name }).waitFor();
/** Waits for an event that is newer than the fault `after`. */
const happens = (page, after, pattern) => until(`the timeline has ${pattern}`, async () => {
  const events = await columns(page, "Event");
  return events.slice(0, events.findIndex((it) => it.startsWith(`▲ ${after}`)) + 1).some((it) => pattern.test(it));
});

describe("a demo with faults", () => {
  const cluster = new Cluster();
  const site = http.createServer((_, response) => response.writeHead(200, { "Content-Type": "text/html" }).end("<link rel=icon href=data:,>"));
  /** Opens the page for a node or link, with faults that last until they are undone. */
  const choose = async (target, options) => {
    const page = await open(cluster, `faults?${target}`, options);
    await press(page, "Until undone");
    return page;
  };
  const undo = async (page) => {
    await page.getByRole("button", { name: /^Undo: / }).click();
    await heading(page, "No fault is in effect");
  };
  before(async () => {
    await once(site.listen(0, "127.0.0.1"), "listening");
    await cluster.start("--faults", "--fixed-regions", "--set", `http.allowed-origins=http://localhost:${site.address().port}`);
  });
  afterEach(async () => {
    await cluster.request("DELETE", "/v1/faults");
    for (const { url } of cluster.nodes) await until(`${url} is ready`, async () => (await fetch(`${url}/readyz`)).ok);
  });
  after(() => (site.close(), cluster.stop()));

  test("a killed leader is replaced, and the writes go on", async () => {
    const { id } = await cluster.regionOf("dashboard");
    const page = await choose("node=1");
    await press(page, "Send writes");
    await page.getByRole("img", { name: "Slowest over time" }).locator("rect").nth(3).waitFor();
    await page.getByRole("link", { name: "Node 3: running" }).click();
    await page.getByRole("heading", { name: "Node 3" }).waitFor();
    // At the last moment, because a node on a busy machine may give its leaders away.
    await until("node 3 leads", async () => {
      if ((await cluster.regionOf("dashboard")).leader?.store === 3) return true;
      await cluster.request("POST", `/v1/regions/${id}/transfer-leader`, { store: 3 });
    });
    await press(page, "Kill");
    await see(page, "Node 3: down");
    await happens(page, "Kill node 3", new RegExp(`^Node [12] leads Region ${id}`));
    await undo(page);
    await happens(page, "Kill node 3", /^Node 3 is ready/);
    assert.deepEqual(await flaws(page), []);
    await picture(page, "faults");
    excuse("status of 50");
  });

  test("an actor is crashed from its own page, and runs again", async () => {
    const { id } = (await cluster.get("/v1/actors")).items.find((it) => it.name === "store-1/split-check");
    const page = await open(cluster, `actors?node=1&actor=${id}`);
    await page.getByRole("link", { name: "Break it…" }).click();
    await press(page, "Crash the actor");
    await happens(page, "Crash store-1/split-check", /split-check on node 1 has crashed/);
    await happens(page, "Crash store-1/split-check", /split-check on node 1 runs again/);
  });

  test("a node is paused, and restarted", async () => {
    const page = await choose("node=2");
    await press(page, "Pause");
    await see(page, "Node 2: paused");
    await undo(page);
    await see(page, "Node 2: running");
    await press(page, "Restart");
    await happens(page, "Restart node 2", /^Node 2 starts again/);
    excuse("status of 50");
  });

  for (const [button, state, about] of [["Cut", "cut", "Cut the link"], ["Delay", "slow", "Delay the link"], ["Thin", "slow", "Thin the link"], ["Lose packets", "slow", "Thin the link"]]) {
    test(`a link takes the fault "${button}", also on a phone`, async () => {
      const page = await choose("node=1", { width: 390 });
      await page.getByRole("link", { name: "Link between nodes 1 and 2: whole" }).click();
      await press(page, button);
      await see(page, `Link between nodes 1 and 2: ${state}`);
      await happens(page, about, button === "Cut" ? /reaches node [12] through node 3/ : /between node 1 and node 2/);
      assert.deepEqual(await flaws(page), []);
      if (button === "Cut") await picture(page, "faults-390");
      await undo(page);
    });
  }

  for (const [button, about, begins, ends] of [
    ["Fill its disk", "Fill the disk", /^▲ Node 3 refuses values/, /^Node 3 has disk space again/],
    ["Shift its clock", "Shift the clock", /^▲ Node 3 ignores its clock/, /^Node 3 trusts its clock/],
    ["Slow its disk", "Slow the disk", /^▲ Node 3 is sick/, /^Ended: Slow the disk/],
  ]) {
    test(`a node notices the fault "${button}"`, async () => {
      const page = await choose("node=3");
      await press(page, button);
      await see(page, "Node 3: broken");
      await happens(page, about, begins);
      await undo(page);
      await happens(page, about, ends);
    });
  }

  test("a lost reply counts as an error", async () => {
    const page = await choose("node=1");
    await press(page, "Lose the next reply");
    await heading(page, "1 fault in effect");
    await assert.rejects(cluster.request("PUT", "/v1/kv/keys/lost", "1"));
    await happens(page, "Lose the reply", /^▲ Node 1 loses the reply/);
    await page.getByRole("img", { name: "Errors over time" }).locator("rect").first().waitFor();
    await heading(page, "No fault is in effect");
  });

  test("every page is whole on a phone", async () => {
    const { response } = await cluster.request("PUT", "/v1/kv/keys/hello?trace=1", "world");
    const trace = response.headers.get("kv-trace-url").split("/").at(-1);
    const page = await (await newWindow({ width: 390 })).newPage();
    for (const route of [...LISTS, "faults", `trace/${trace}`, `region/${(await cluster.regionOf("hello")).id}`]) {
      await show(page, cluster, route);
      const scrolled = await page.$$eval("main *", (all) =>
        all.filter((it) => getComputedStyle(it).overflowX === "auto" && it.scrollWidth > it.clientWidth + 1).map((it) => it.textContent.slice(0, 60)));
      assert.deepEqual([...(await flaws(page)), ...scrolled], [], route);
    }
  });

  test("a page may use the API only if its origin is named", async () => {
    const page = await (await newWindow()).newPage();
    const write = async (host) => {
      await page.goto(`http://${host}:${site.address().port}/`);
      return page.evaluate(async (url) => {
        const response = await fetch(url, { method: "PUT", headers: { "Idempotency-Key": location.host }, body: "1" }).catch(() => null);
        return response?.headers.get("kv-version");
      }, `${cluster.url}/v1/kv/keys/from/${host}`);
    };
    assert.match(await write("localhost"), /^\d+$/);
    assert.equal(await write("127.0.0.1"), undefined);
    assert.deepEqual((await cluster.get("/v1/kv/scan?prefix=from/")).items.map((it) => it.key), ["from/localhost"]);
    ["CORS policy", "ERR_FAILED"].forEach(excuse);
  });
});
