// Tests the Geography page against clusters in three regions. Run it with `make test-ui`.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { columns, excuse, flaws, heading, newWindow, open, show } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const MARKUP = "<img src=x onerror=alert(1)>";

const drawing = (page) => page.getByRole("img", { name: /^The regions/ });
const ask = (page, name) => page.getByRole("button", { name: `Without ${name}`, exact: true }).click();

/** Returns a list that gets the `lose` of each question that `page` sends. */
function questionsOf(page) {
  const questions = [];
  page.on("request", (request) => request.url().includes("/v1/what-if") && questions.push(new URL(request.url()).searchParams.get("lose")));
  return questions;
}

describe("five nodes in three regions", () => {
  const cluster = new Cluster();
  /** Opens the page with another response of `/v1/geo`, for regions that the demo cannot have. */
  const openWith = async (body, options) => {
    const context = await newWindow(options);
    await context.addInitScript((body) => {
      const { get } = Object.getOwnPropertyDescriptor(MessageEvent.prototype, "data");
      const changed = (data) => (data?.topic === "geo" ? { ...data, body } : data);
      Object.defineProperty(MessageEvent.prototype, "data", { get() { return changed(get.call(this)); } });
    }, body);
    return show(await context.newPage(), cluster, "geo");
  };
  before(() => cluster.start("--geo"));
  after(() => cluster.stop());

  test("the regions and their links equal those of the API", async () => {
    const page = await open(cluster, "geo");
    await heading(page, /^The cluster is in 3 regions, and PD leads in (ap|eu|us)$/);
    assert.deepEqual(await columns(page, "Name", "Nodes", "Silent"), ["ap | 3 | –", "eu | 1, 4, 5 | –", "us | 2 | –"]);
    await until("the figures match", async () => {
      const { sites, links } = await cluster.get("/v1/geo");
      const rows = sites.map((it) => `${it.replicas} | ${it.leaders} | ${it.leads_pd ? "yes" : "–"}`);
      const labels = await drawing(page).getByText(/^\d+$/).allTextContents();
      return links.length === 3 && String(labels) === String(links.map((it) => it.round_trip_ms))
        && String(await columns(page, "Replicas", "Leaders", "Leads PD")) === String(rows);
    });
    assert.match((await columns(page, "Round trips, ms"))[1], /^us \d+, ap \d+$/);
  });

  test("a new home appears, and only the loss of its region would stop it", async () => {
    const page = await open(cluster, "geo");
    const questions = questionsOf(page);
    await page.getByText("There are no homes").waitFor();
    assert.ok((await cluster.request("PUT", "/v1/homes", { prefix: MARKUP, in: ["eu"], strict: true })).response.ok);
    await until("the home is in place", async () => String(await columns(page, "Prefix", "In", "Strict", "Timestamps", "State")) === `${MARKUP} | eu | yes | global | In place`, 120);
    await until("PD can answer", async () => (await cluster.get("/v1/what-if?lose=region=ap")).survives);
    assert.deepEqual(questions, []);

    await ask(page, "ap");
    await page.getByText("Everything would go on").waitFor();
    await page.getByText("No acknowledged write would be lost").waitFor();
    await ask(page, "eu");
    await page.getByText("the lost ones need a backup").waitFor();
    const { regions } = (await cluster.get("/v1/what-if?lose=region=eu")).items.find((it) => it.kind === "home");
    assert.ok((await columns(page, "Data", "Stopped", "Lost")).includes(`Home of ${MARKUP} | ✕ ${regions} | ✕ ${regions}`));
    assert.equal(await page.locator("main img").count(), 0);

    // This is longer than the interval of the page's topics.
    await sleep(4000);
    await ask(page, "eu");
    await until("it has asked again", () => questions.length > 2);
    assert.deepEqual(questions, ["region=ap", "region=eu", "region=eu"]);
  });

  test("a bookmarked question is answered, also on a phone", async () => {
    for (const [width, colorScheme] of [[390, "light"], [1024, "dark"]]) {
      const page = await open(cluster, "geo?lose=eu", { width, colorScheme });
      await page.getByText("Without eu (Stores 1, 4, 5)").waitFor();
      assert.deepEqual(await flaws(page), []);
    }
    await (await open(cluster, "geo?lose=mars")).getByText("No node has such labels").waitFor();
    excuse("status of 400");
  });

  test("eight regions with odd names stay readable", async () => {
    const names = [MARKUP, "W".repeat(80), "ap-southeast-2", "eu|us", "me", "sa", "us-east-1", "us-west-2"];
    const sites = names.map((name, i) => ({ name, nodes: [i + 1], silent: [], replicas: 3, leaders: 1, leads_pd: i === 0 }));
    const links = names.flatMap((from, i) => names.slice(i + 1).map((to) => ({ from, to, round_trip_ms: 288 })));
    const page = await openWith({ sites, links }, { width: 390 });
    const boxes = await drawing(page).getByText("288").evaluateAll((labels) => labels.map((it) => it.getBoundingClientRect().toJSON()));
    const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
    assert.equal(boxes.length, 28);
    assert.ok(boxes.every((a) => a.height >= 11 && !boxes.some((b) => overlap(a, b))));
    // The API would answer for the regions eu and us.
    await ask(page, "eu|us");
    await page.getByText("A question cannot name a region").waitFor();
    assert.equal(await page.locator("main img").count(), 0);
    assert.deepEqual(await flaws(page), []);
  });

  test("without labels, it says how to set them", async () => {
    await (await openWith({ sites: [], links: [] })).getByText("--label region=NAME").waitFor();
  });

  test("a silent region is shown, also beside its home", async () => {
    assert.ok((await cluster.request("PUT", "/v1/homes", { prefix: "ap/", in: ["us", "ap"], survive: "region" })).response.ok);
    const page = await open(cluster, "geo");
    cluster.signal(3, "SIGKILL");
    await heading(page, "1 node is silent in ap");
    await drawing(page).getByText("✕ 1 of 1 silent").waitFor();
    assert.equal((await columns(page, "Name", "Silent"))[0], "ap | ✕ 3");
    await page.getByRole("row", { name: "ap/ ✕ No node responds in ap" }).waitFor();
  });
});

describe("three regions with TLS", () => {
  const cluster = new Cluster();
  before(() => cluster.start("--geo", "--nodes", "3", "--tls"));
  after(() => cluster.stop());

  test("a monitor sees the regions, and is told who may see more", async () => {
    cluster.auth("user", "set", "mona", "--role", "monitor");
    const page = await (await newWindow()).newPage();
    const questions = questionsOf(page);
    await page.goto(`${cluster.url}/ui/#/geo?lose=eu`);
    await page.getByLabel("Token").fill(cluster.auth("token", "create", "mona"));
    await page.getByRole("button", { name: "Sign in" }).click();
    await heading(page, /^The cluster is in 3 regions/);
    excuse("status of 401");
    await page.getByText("Only administrators may see the homes").waitFor();
    assert.deepEqual(await columns(page, "Name", "Nodes"), ["ap | 3", "eu | 1", "us | 2"]);
    assert.deepEqual(questions, []);
    assert.deepEqual(await flaws(page), []);
  });
});
