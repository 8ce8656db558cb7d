// The data and query pages. These tests are quick, and do not depend on the machine's speed.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { columns, excuse, flaws, heading, open, show } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const HOSTILE = "<img src=x onerror=alert(1)>";
/** JavaScript's own JSON would change each of these fields. */
const DOCUMENT = '{"z":12345678901234567890123,"2":1.10,"1":[1e400,{}],"z":"\\u00e9, [\\"a\\"]","city":"Oslo"}';

const button = (page, name) => page.getByRole("button", { name, exact: true });
const follow = (page, name) => page.getByRole("link", { name, exact: true }).click();
const editor = (page) => page.getByRole("textbox", { name: "Value" });
const sees = (page, text) => page.getByText(text).first().waitFor();
const choose = (page, name, text) => page.getByLabel("File").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(text) });

async function save(page) {
  await button(page, "Save").click();
  await page.getByRole("status").filter({ hasText: "Saved" }).waitFor();
}

async function download(page, name) {
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, name).click()]);
  return fs.readFileSync(await file.path(), "utf8");
}

describe("the data and query pages", () => {
  const cluster = new Cluster();
  const put = (path, value) => cluster.request("PUT", `/v1/${path}`, value);
  const stored = async (path) => (await cluster.get(`/v1/${path}`)).value;
  const edit = async (route, options) => {
    const page = await open(cluster, `data?${route}`, options);
    await button(page, "Edit").click();
    return page;
  };
  // Every request counts as slow.
  before(() => cluster.start("--set", "http.slow-request=1us"));
  after(() => cluster.stop());

  test("folders lead to keys, page by page and by keyboard", async () => {
    const items = Array.from({ length: 30 }, (_, n) => ({ key: `shop/order/${100 + n}`, value: `v${n}` }));
    await cluster.request("POST", "/v1/kv/put", { items: [...items, { key: "shop/name", value: "Corner" }] });
    const page = await open(cluster, "data");
    await page.getByRole("link", { name: "shop/" }).press("Enter");
    await sees(page, "Corner");
    assert.deepEqual(await columns(page, "Key", "Value"), ["name | Corner", "order/ | Folder"]);
    await page.getByRole("link", { name: "order/" }).press("Enter");
    await page.getByRole("link", { name: "Next page" }).press("Enter");
    await page.getByRole("link", { name: "129", exact: true }).press("Enter");
    await button(page, "Edit").press("Enter");
    await page.waitForSelector("textarea:focus");
    assert.equal(await editor(page).inputValue(), "v29");
  });

  test("an edit changes only what was typed, and keeps the expiry and the lease", async () => {
    const { lease } = await cluster.request("POST", "/v1/leases", { ttl: "1h" });
    await put(`kv/keys/doc?ttl=1h&lease=${lease}`, DOCUMENT);
    const page = await edit("key=doc", { colorScheme: "dark" });
    await page.setViewportSize({ width: 390, height: 700 });
    const text = await editor(page).inputValue();
    assert.match(text, /^{\n {2}"z": 12345678901234567890123,\n {2}"2": 1.10,\n/);
    await editor(page).fill(text.replace("Oslo", "Lima"));
    assert.deepEqual(await flaws(page), []);
    await save(page);
    const row = await cluster.get("/v1/kv/keys/doc");
    assert.equal(row.value, DOCUMENT.replace("Oslo", "Lima"));
    assert.ok(row.ttl_ms > 0 && row.ttl_ms <= 3_600_000);
    assert.deepEqual((await cluster.get(`/v1/leases/${lease}/keys`)).items, [{ key: "doc" }]);
    await follow(page, "Open its trace");
    await heading(page, /^This request/);
  });

  test("an edit keeps an expiry that was changed after the key was opened", async () => {
    await put("raw/keys/renewed?ttl=1h", "old");
    const page = await edit("space=raw&key=renewed");
    await editor(page).fill("new");
    await cluster.request("PATCH", "/v1/raw/keys/renewed?ttl=10h");
    await save(page);
    const row = await cluster.get("/v1/raw/keys/renewed");
    assert.deepEqual([row.value, row.ttl_ms > 3_600_000], ["new", true]);
  });

  for (const space of ["kv", "raw"]) {
    test(`a concurrent change in ${space} is a conflict, and the edit survives`, async () => {
      const [path, route] = [`${space}/keys/shared`, `space=${space}&key=shared`];
      await put(path, "first");
      const page = await edit(route);
      await editor(page).fill("mine");
      await put(`${path}?ttl=1h`, "theirs");
      await button(page, "Save").click();
      assert.equal(await page.getByLabel("Current value").textContent(), "theirs");
      assert.equal(await stored(path), "theirs");
      await show(page, cluster, "query");
      await show(page, cluster, `data?${route}`);
      assert.equal(await editor(page).inputValue(), "mine");
      await button(page, "Replace it with my edit").click();
      await button(page, "Delete").click();
      const row = await cluster.get(`/v1/${path}`);
      assert.deepEqual([row.value, row.ttl_ms > 0], ["mine", true]);
      await put(path, "newer");
      await button(page, "Delete it").click();
      await sees(page, "deleted nothing");
      assert.equal(await stored(path), "newer");
      excuse("status of 412");
    });
  }

  test("a lost response is an unknown outcome", async () => {
    await put("kv/keys/lost", "old");
    const page = await edit("key=lost");
    await editor(page).fill("new");
    const lose = async (route) => (route.request().method() === "PUT" ? route.fetch().then(() => route.abort()) : route.continue());
    await page.route("**/v1/kv/keys/lost", lose);
    await button(page, "Save").click();
    await sees(page, "It is unknown whether the key was saved");
    // The next attempt fails before it writes, which says nothing about the first.
    await page.route("**/v1/kv/keys/lost", (route) => route.abort());
    await Promise.all([page.waitForEvent("requestfailed"), button(page, "Save").click()]);
    await sees(page, "It is unknown whether the key was saved");
    await page.unroute("**/v1/kv/keys/lost");
    await button(page, "Save").click();
    await sees(page, "already has your value");
    ["ERR_FAILED", "status of 412"].forEach(excuse);
  });

  test("a binary key is created, deleted, and restored from its history", async () => {
    const page = await open(cluster, "data?panel=new");
    await page.getByLabel("The key is in hex").check();
    await page.getByRole("textbox", { name: "Key", exact: true }).fill("ff00");
    await button(page, "Hex").click();
    await editor(page).fill("80 0d 0a");
    await save(page);
    await page.getByRole("status").getByRole("link", { name: "\\xff\\x00" }).click();
    await button(page, "Delete").click();
    await button(page, "Delete it").click();
    await sees(page, "This key does not exist");
    await page.getByRole("button", { name: /^Show version/ }).click();
    assert.deepEqual(await columns(page, "Content"), ["Deleted", "\\x80\\x0d\\x0a"]);
    await button(page, "Edit from this version").click();
    await save(page);
    assert.deepEqual(await stored("kv/keys/ff00?kenc=hex&enc=hex"), { hex: "800d0a" });
    excuse("status of 404");
  });

  test("a file is previewed and imported, and its text stays text", async () => {
    const page = await open(cluster, "data?panel=import&prefix=in/");
    await choose(page, `${HOSTILE}.csv`, `id,total\n${HOSTILE},1.50\nb,2\n`);
    await page.getByRole("alert").filter({ hasText: "--key" }).waitFor();
    await sees(page, `${HOSTILE}.csv`);
    await page.getByLabel("--key").fill("id");
    await page.keyboard.press("Enter");
    await sees(page, /^2 rows .* would be written/);
    await sees(page, `in/${HOSTILE}`);
    assert.deepEqual((await cluster.get("/v1/kv/scan?prefix=in/")).items, []);
    await button(page, "Import").click();
    await sees(page, "Imported 2 rows");
    await follow(page, HOSTILE);
    await button(page, "Edit").waitFor();
    assert.equal(await page.getByLabel("Value").textContent(), `{\n  "id": "${HOSTILE}",\n  "total": 1.50\n}`);
    assert.equal(await page.locator("main img").count(), 0);
    excuse("status of 400");
  });

  test("a download has every page of a result, with exact numbers", async () => {
    const items = Array.from({ length: 5 }, (_, n) => ({ key: `big/${n}`, value: '{"n":12345678901234567890.5,"t":"=1,\\"2\\""}' }));
    await cluster.request("POST", "/v1/kv/put", { items });
    const page = await open(cluster, "query");
    // A download asks for large pages.
    await page.route("**/v1/query", (route) => route.continue({ postData: route.request().postData().replace(/"page_size":\d+/, '"page_size":2') }));
    await page.getByRole("textbox", { name: "Query" }).fill('{"from": {"prefix": "big/"}, "select": ["key", "json.n", "json.t", "json.typo"], "page_size": 2}');
    await button(page, "Run").click();
    await heading(page, "A page of 2 rows");
    await sees(page, "Note: No document that the query examined has the field `json.typo`.");
    const table = (await download(page, "Download CSV")).split("\n");
    assert.deepEqual([table.length, table[0], table.at(-2)], [7, "\ufeffkey,json.n,json.t,json.typo", `big/4,12345678901234567890.5,"'=1,""2""",`]);
    await sees(page, "Downloaded 5 rows");
    const lines = (await download(page, "Download JSON lines")).split("\n");
    assert.deepEqual([lines.length, lines[0]], [6, '{"key":"big/0","json.n":12345678901234567890.5,"json.t":"=1,\\"2\\"","json.typo":null}']);
  });

  test("slow queries are listed from all nodes, and show their text", async () => {
    const body = JSON.stringify({ from: { prefix: "none/" }, where: `value == '${HOSTILE}'` });
    await fetch(`${cluster.nodes[1].url}/v1/query`, { method: "POST", body: `${body} ` });
    await until("the other node's query is listed", async () => (await cluster.get("/v1/query/slow")).items.some((it) => it.text === `${body} `));
    // The page asks only once, and another node may be too slow to answer.
    const { response } = await cluster.request("POST", "/v1/query?trace", body);
    const page = await open(cluster, "query");
    await page.getByRole("cell", { name: body }).first().waitFor();
    await show(page, cluster, `trace/${response.headers.get("kv-trace-url").split("/").at(-1)}`);
    assert.equal(await page.getByLabel("Text of the query").textContent(), body);
  });
});
