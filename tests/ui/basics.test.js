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

  test("long keys can be told apart", async () => {
    const tenant = "/tenants/3f2b8c1e-9d4a-4b7e-a1c2-5e6f7a8b9c0d/orders/";
    const padding = "x".repeat(300);
    const keys = [0, 1, 2].flatMap((n) => [`${tenant}${n}`, `/z${padding}${n}${padding}`]);
    for (const key of keys) await cluster.request("PUT", `/v1/raw/keys/${encodeURIComponent(key)}`, "v");
    const page = await open(cluster, "data?space=raw&prefix=/&by=none");
    await page.getByRole("cell", { name: `${tenant}2`, exact: true }).waitFor();
    assert.equal(new Set(await page.locator("tbody td:first-child").allTextContents()).size, keys.length);
    assert.deepEqual(await flaws(page), []);
  });

  test("every page opens", async () => {
    const page = await (await newWindow()).newPage();
    for (const route of LISTS) assert.deepEqual(await flaws(await show(page, cluster, route)), [], route);
  });
});
