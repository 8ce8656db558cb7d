// Runs Chromium for the tests of the file that imports it. A test fails if a page logs an error.
import assert from "node:assert/strict";
import path from "node:path";
import { after, afterEach, before } from "node:test";
import { chromium } from "playwright-core";

const IMAGES = process.env.TROUPE_IMAGES;
export const LISTS = ["overview", "actors", "traces", "keyspace", "regions", "placement", "geo", "transactions", "data", "query", "indexes", "jobs", "users", "settings", "logs"];

let browser;
let complaints = [];
before(async () => (browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--ignore-certificate-errors"] })));
after(() => browser.close());
afterEach(async () => {
  await Promise.all(browser.contexts().map((context) => context.close()));
  const seen = complaints;
  complaints = [];
  assert.deepEqual(seen, [], "the console has errors or CSP reports");
});

/** Forgets the errors logged so far that contain this text. */
export const excuse = (expected) => (complaints = complaints.filter((text) => !text.includes(expected)));

export async function newWindow({ width = 1440, colorScheme = "light" } = {}) {
  const context = await browser.newContext({ viewport: { width, height: 700 }, colorScheme, ignoreHTTPSErrors: true });
  context.on("console", (message) => ["error", "warning"].includes(message.type()) && complaints.push(message.text()));
  context.on("weberror", (error) => complaints.push(error.error().stack));
  return context;
}

export async function show(page, cluster, route) {
  await page.goto(`${cluster.url}/ui/#/${route}`);
  const section = route.match(/^[a-z]+/)[0].replace(/^(trace|region)$/, "$1s");
  await page.waitForSelector(`nav a[aria-current][href="#/${section}"]`);
  await page.waitForSelector("main .card");
  await page.waitForSelector("[aria-busy]", { state: "detached" });
  return page;
}

export const open = async (cluster, route, options) => show(await (await newWindow(options)).newPage(), cluster, route);
export const heading = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
export const picture = (page, name) =>
  page.screenshot({ path: path.join(IMAGES, `${name}.png`), fullPage: true, clip: { x: 0, y: 0, width: 2000, height: 1080 } });

/** Returns the cells in these columns of the page's first table that has them all, one line per row. */
export const columns = (page, ...names) =>
  page.$$eval("table", (tables, names) => {
    const places = ({ rows }) => names.map((name) => [...rows[0].cells].findIndex((cell) => cell.textContent === name));
    const table = tables.find((table) => !places(table).includes(-1));
    return [...(table?.tBodies[0].rows ?? [])].map(({ cells }) => places(table).map((i) => cells[i].textContent.trim()).join(" | "));
  }, names);

/** Returns what is wrong with a page's layout and labels. */
export const flaws = (page) =>
  page.evaluate(() => {
    const all = (selector) => [...document.querySelectorAll(selector)];
    const hasName = (it) => it.ariaLabel || it.title || it.textContent.trim() || it.labels?.length;
    return [
      document.documentElement.scrollWidth > innerWidth && "the page scrolls sideways",
      ...all("[role=alert]").map((it) => it.textContent),
      ...all(".top nav, .card").filter((it) => it.scrollWidth > it.clientWidth).map((it) => `clipped: ${it.textContent.slice(0, 40)}`),
      ...all("a, button, input, select, textarea").filter((it) => !hasName(it)).map((it) => `no name: ${it.outerHTML}`),
      ...all("svg:not(svg svg, [aria-hidden], [aria-label])").map((it) => `no label: ${it.outerHTML.slice(0, 80)}`),
      document.querySelector("main").textContent.match(/.{0,30}(undefined|NaN|Infinity|\[object).{0,30}/)?.[0],
    ].filter(Boolean);
  });
