// The dashboard's tests that are quick, and do not depend on the machine's speed. `make test` runs them.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { LISTS, flaws, heading, newWindow, open, show } from "./browser.js";
import { Cluster } from "./cluster.js";

describe("a new cluster", () => {
  const cluster = new Cluster();
  before(() => cluster.start());
  after(() => cluster.stop());

  test("a newcomer writes a key and opens its trace", async () => {
    const page = await (await newWindow()).newPage();
    await page.goto(cluster.url);
    await heading(page, "All 3 Stores are up");
    await page.keyboard.type("gd");
    await page.getByText("There is no data yet").waitFor();
    await page.getByRole("button", { name: "Send" }).click();
    await page.getByRole("cell", { name: "world" }).waitFor();
    await page.getByRole("link", { name: "Open its trace" }).click();
    await heading(page, /^This request/);
    await page.getByRole("group", { name: /^Messages in the order/ }).press("ArrowDown");
    await page.getByRole("heading", { level: 2, name: "kv_key_put" }).waitFor({ state: "detached" });
  });

  test("keys and values cannot inject markup", async () => {
    const text = "<img src=x onerror=alert(1)>";
    await cluster.request("PUT", `/v1/raw/keys/${encodeURIComponent(text)}`, text);
    const page = await open(cluster, "data?space=raw");
    assert.equal(await page.getByRole("cell", { name: text, exact: true }).count(), 2);
  });

  test("every page opens", async () => {
    const page = await (await newWindow()).newPage();
    for (const route of LISTS) assert.deepEqual(await flaws(await show(page, cluster, route)), [], route);
  });
});
