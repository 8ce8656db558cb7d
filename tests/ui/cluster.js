// Starts a real cluster for the dashboard's tests, puts load on it, and makes it misbehave.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

/** The offset of the added sync latency in the control file of `faulty_disk.c`. */
const SYNC_DELAY = 8;
export const PREFIXES = ["account/", "cart/", "catalog/", "event/", "order/", "payment/", "session/"];

export async function until(what, holds, seconds = 60) {
  for (const end = Date.now() + seconds * 1000; Date.now() < end; await sleep(100)) {
    const result = await holds();
    if (result) return result;
  }
  throw new Error(`timed out waiting until ${what}`);
}

export class Cluster {
  #folder = fs.mkdtempSync(path.join(os.tmpdir(), "troupe-ui-"));
  #control = path.join(this.#folder, "disk-control");
  #demo;
  #writers = [];
  #isLoaded = false;

  /** Starts three nodes with these arguments for `troupe demo`. The disk of node 2 can be slowed down. */
  async start(...args) {
    const [library, description] = ["faulty_disk.so", "nodes.json"].map((name) => path.join(this.#folder, name));
    execFileSync("cc", ["-shared", "-fPIC", "-O1", "-o", library, path.join(process.env.TROUPE_ROOT, "tests/real/src/nemesis/faulty_disk.c"), "-ldl"]);
    fs.writeFileSync(this.#control, Buffer.alloc(64));
    const env = { ...process.env, LD_PRELOAD: library, NEMESIS_CONTROL: this.#control, NEMESIS_DATA: "/node-2/" };
    const options = ["--processes", "--keep", path.join(this.#folder, "data"), "--control-file", description, "--set", "log.level=info"];
    this.#demo = spawn(process.env.TROUPE_BIN, ["demo", ...options, ...args], { env, stdio: ["ignore", "pipe", "ignore"] });
    for await (const line of createInterface(this.#demo.stdout)) if (line.includes("Ctrl-C")) break;
    this.nodes = JSON.parse(fs.readFileSync(description)).nodes.map((node) => ({ ...node, url: node.http }));
    this.url = this.nodes[0].url;
    return this;
  }

  /** Runs `troupe auth` as the administrator of a cluster with `--tls`, and returns its output. */
  auth = (...args) =>
    execFileSync(process.env.TROUPE_BIN, ["--url", this.url, "--certs", path.join(this.#folder, "data/certs"), "auth", ...args], { encoding: "utf8" }).trim();

  async request(method, path, body, headers) {
    const response = await fetch(this.url + path, { method, headers, body: typeof body === "object" ? JSON.stringify(body) : body });
    return Object.assign(await response.json(), { response });
  }

  get = (path) => this.request("GET", path);

  async regionOf(key) {
    return (await this.get(`/v1/regions?key=${key}`)).items[0];
  }

  /** Reads and writes like a small shop, in which orders are the busiest. */
  startLoad() {
    const pick = (items) => items[Math.floor(Math.random() * items.length)];
    const client = async (n) => {
      const { url } = this.nodes[n % this.nodes.length];
      while (this.#isLoaded) {
        const prefix = pick([...PREFIXES, ...Array(3).fill("catalog/"), ...Array(12).fill("order/")]);
        const key = `${url}/v1/kv/keys/${prefix}${Math.floor(1000 + 9000 * Math.random() ** 0.3)}`;
        const write = Math.random() < (prefix === "catalog/" ? 0.05 : 0.6) && { method: "PUT", body: JSON.stringify({ state: pick(["new", "paid", "sent"]), total: n * 7 }) };
        await fetch(key, write || {}).then((response) => response.arrayBuffer(), () => {});
        await sleep(10);
      }
    };
    this.#isLoaded = true;
    this.#writers = Array.from({ length: 6 }, (_, n) => client(n));
  }

  async stopLoad() {
    this.#isLoaded = false;
    await Promise.all(this.#writers);
  }

  slowDisk(millis) {
    const file = fs.openSync(this.#control, "r+");
    fs.writeSync(file, Uint32Array.of(millis), 0, 4, SYNC_DELAY);
    fs.closeSync(file);
  }

  signal = (node, signal) => process.kill(this.nodes[node - 1].pid, signal);

  async stop() {
    await this.stopLoad();
    this.#demo.kill("SIGKILL");
    await once(this.#demo, "exit");
    fs.rmSync(this.#folder, { recursive: true, maxRetries: 10 });
  }
}
