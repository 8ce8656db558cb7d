// From a start timestamp to the holder of a lock, and the names of TiDB's keys.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import http2 from "node:http2";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { columns, flaws, heading, open, show } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const TIDB_KEYSPACE = 16777000;
const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const TABLE = "74 8000000000000072";
const row = (id) => hex(`${TABLE} 5f72 80${id.toString(16).padStart(14, "0")}`);

const varint = (n) => (n < 128n ? [Number(n)] : [Number(n & 127n) | 128, ...varint(n >> 7n)]);

/** Encodes a protobuf message whose fields, by number, are BigInts, Buffers or further messages. */
function encode(fields) {
  const field = ([number, value]) => {
    if (typeof value === "bigint") return [number << 3, ...varint(value)];
    const bytes = Buffer.isBuffer(value) ? value : encode(value);
    return [(number << 3) | 2, ...varint(BigInt(bytes.length)), ...bytes];
  };
  return Buffer.from(Object.entries(fields).flatMap(field));
}

describe("a TiKV client", () => {
  const cluster = new Cluster();
  before(() => cluster.start());
  after(() => cluster.stop());

  /** Asks the leader of `key` for its lock, and waits for the response. */
  async function lock(key, primary, ts) {
    const { items: [region] } = await cluster.get(`/v1/regions?keyspace=${TIDB_KEYSPACE}&kenc=hex&key=${key.toString("hex")}`);
    const store = (await cluster.get("/v1/stores")).items.find((it) => it.id === region.leader?.store);
    const session = http2.connect(`http://${cluster.nodes[(store?.node ?? 1) - 1].listeners.tidb}`);
    const context = { 1: BigInt(region.id), 2: { 1: BigInt(region.epoch.conf_ver), 2: BigInt(region.epoch.version) } };
    const message = encode({ 1: context, 2: { 1: 5n, 2: key }, 3: primary, 4: ts, 5: 600_000n, 6: ts });
    const stream = session.request({ ":method": "POST", ":path": "/tikvpb.Tikv/KvPessimisticLock", "content-type": "application/grpc" });
    await once(stream.end(Buffer.from([0, 0, 0, 0, message.length, ...message])).resume(), "close");
    session.close();
  }

  test("a start timestamp leads to the lock and to its holder", async () => {
    const now = async () => BigInt((await cluster.get("/v1/ts")).ts);
    let [id, holder, waiter] = [6];
    // A lock is lost if its leader moves, so each attempt takes a new row.
    await until("one transaction has waited for another", async () => {
      [id, holder, waiter] = [id + 1, await now(), await now()];
      await lock(row(id), row(1), holder);
      await lock(row(id), row(id), waiter);
      return (await cluster.get(`/v1/requests/txn/${waiter}`)).items.some((it) => it.lock?.waited_us > it.request.took_us / 2 + 1);
    });
    const page = await open(cluster, "traces");
    await page.getByRole("searchbox", { name: "Start timestamp" }).fill(`# Txn_start_ts: ${waiter}`);
    await page.keyboard.press("Enter");
    await heading(page, new RegExp(`^This transaction waited .* for the lock on table 114, row ${id}$`));
    assert.ok((await columns(page, "Held up by")).some((it) => new RegExp(`held by ${holder}\\s*whose primary is table 114, row 1$`).test(it)));
    assert.deepEqual(await flaws(page), []);
    await page.getByRole("link", { name: String(holder) }).first().click();
    await page.getByRole("heading", { name: "Held up by its locks" }).waitFor();
    assert.ok((await columns(page, "Transaction")).includes(String(waiter)));
  });

  test("a busy counter is named, and its requests' traces show their wait", async () => {
    let isBusy = true;
    const add = (headers) => cluster.request("POST", "/v1/txn", { then: [{ add: { key: "visits", by: 1 } }] }, headers);
    const clients = Array.from({ length: 20 }, async () => {
      while (isBusy) await add();
    });
    try {
      const page = await open(cluster, "transactions");
      await heading(page, "Requests are waiting in line for visits");
      assert.equal((await columns(page, "Contended key"))[0], "visits");
      assert.deepEqual(await flaws(page), []);
      const top = await promisify(execFile)(process.env.TROUPE_BIN, ["--url", cluster.url, "top"]);
      assert.match(top.stdout, /^CONTENDED KEY.*\nvisits /m);
      const { response } = await add({ "Kv-Trace": "1" });
      await show(page, cluster, `trace/${response.headers.get("Kv-Trace-Url").split("/").at(-1)}`);
      await heading(page, /^This request waited .* for a busy key on Store \d+$/);
    } finally {
      isBusy = false;
      await Promise.all(clients);
    }
  });

  test("TiDB's keys are named, and others are left alone", async () => {
    const names = {
      [TABLE]: "table 114",
      [`${TABLE} 5f72`]: "table 114, rows",
      [`${TABLE} 5f72 ffffffffffffffff`]: "table 114, row 9223372036854775807",
      [`${TABLE} 5f72 7fffffffffffffff 00`]: "table 114, after row -1",
      [`${TABLE} 5f72 01 3c623e0000000000fa 03 8000000000000003`]: 'table 114, row ("<b>", 3)',
      [`${TABLE} 5f69 8000000000000002 00 05 bff8000000000000 06 0402 8c22 06 0402 73dd`]: "table 114, index 2 (NULL, 1.5, 12.34, -12.34)",
      [`${TABLE} 5f69 ffff000000000002 01 6162636465666768ff 69`]: 'table 114, new index 2 ("abcdefghi…")',
      [`78 000007 ${TABLE} 5f72 8000000000000007`]: "table 114, row 7",
      "7480000000000000ff 725f728000000000ff 0000070000000000fa": "table 114, row 7",
      "6d 44423a3200000000fb 0000000000000068 5461626c653a3131ff 3400000000000000f8": "metadata DB:2, Table:114",
      "74 80 ff": "t\\x80\\xff",
      "6d 6f6f6e ff": "moon\\xff",
    };
    const keys = Object.keys(names).map((key) => ({ b64: hex(key).toString("base64") }));
    const page = await open(cluster, "keyspace");
    const shown = await page.evaluate(async (keys) => {
      const { keyName } = await import("/ui/format.js");
      return [...keys.map((key) => keyName(key)), keyName(keys[7], 15), keyName("table_row")];
    }, keys);
    assert.deepEqual(shown, [...Object.values(names), "t114 r7", "table_row"]);
  });
});
