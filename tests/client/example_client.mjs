// Checks the example client for JavaScript. The arguments are the URLs of a dead peer and of live ones.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { once } from "node:events";
import { createServer } from "node:http";
import { argv } from "node:process";
import { test } from "node:test";
import { Client } from "../../examples/javascript/henge_client.mjs";

const peers = argv.slice(2);
const connect = () => new Client(peers, { timeoutMs: 60_000 });

async function collect(scan) {
  const entries = [];
  for await (const entry of scan) entries.push(entry);
  return entries;
}

test("any key round-trips", async () => {
  const db = connect();
  const binary = Buffer.from(Array.from({ length: 255 }, (_, index) => index + 1));
  for (const key of [".", "..", "a/b//", "%2F", "a+b c?d#e&f=g", "{käse}🧀", binary]) {
    await db.put(key, null);
    assert.deepEqual((await db.get(key)).values, [null]);
    await db.transact([{ key, if_match: (await db.get(key)).etag, json: 1 }]);
    assert.deepEqual(await collect(db.scan(key)), [[key, [1]]]);
    await db.delete(key);
    assert.deepEqual((await db.get(key)).values, []);
  }
});

test("a delete with a context keeps a later write", async () => {
  const db = connect();
  assert.equal(await db.update("later", (siblings) => siblings.length), 0);
  const { context } = await db.get("later");
  await db.put("later", 1);
  await db.delete("later", context);
  assert.deepEqual((await db.get("later")).values, [1]);
});

test("counters and sets", async () => {
  const db = connect();
  await db.increment("article", 2, { path: ["a.b/c", "views"] });
  await db.increment("article", 1, { path: ["a.b/c", "views"] });
  await db.changeSet("article", { add: ["draft", Buffer.from("rust")], path: ["tags"] });
  await db.changeSet("article", { remove: ["draft"], path: ["tags"] });
  assert.deepEqual((await db.get("article")).values, [{ "a.b/c": { views: 3 }, tags: ["rust"] }]);
});

test("scans follow pages and return whole siblings", async () => {
  const db = connect();
  for (let id = 0; id < 5; id++) await db.put(`order:${id}`, { id, total: id });
  const { context } = await db.get("order:4");
  for (const total of [5, 6]) await db.put("order:4", { id: 4, total }, context);

  const found = new Map(await collect(db.scan("order:", { where: ["total>=1", "total!=2"], reverse: true, pageSize: 1 })));
  assert.deepEqual([...found.keys()], ["order:4", "order:3", "order:1"]);
  assert.deepEqual(new Set(found.get("order:4").map(({ id, total }) => `${id} ${total}`)), new Set(["4 5", "4 6"]));
  await db.transact([{ key: "order:5", text: "not a document" }]);
  assert.equal((await collect(db.scan("order:"))).length, 5);
  assert.equal(await db.deletePrefix("order:"), 6);
  assert.deepEqual(await collect(db.scan("order:")), []);
});

test("queries filter, order, count and cut", async () => {
  const db = connect();
  await db.put("ticket:a", { rank: 3, status: "open", tags: ["a&b"] });
  await db.put("ticket:b", { rank: 1, status: "held", tags: [] });
  await db.put("ticket:c", { rank: 2, status: "done", closed: true });
  for (const [where, expected] of [
    [['status in ["open","held"]'], ["ticket:b", "ticket:a"]],
    [['tags has "a&b"', "closed missing"], ["ticket:a"]],
    [["closed exists"], ["ticket:c"]],
    [[], ["ticket:b", "ticket:c", "ticket:a"]],
  ]) {
    assert.deepEqual(await Array.fromAsync(db.scan("ticket:", { where, order: "rank", pageSize: 1 }), ([key]) => key), expected);
    assert.equal(await db.count("ticket:", { where }), expected.length);
  }

  const found = db.scan("ticket:", { order: "rank", reverse: true, fields: ["rank", "closed"], pageSize: 2 });
  const values = await Array.fromAsync(found, ([, siblings]) => siblings);
  assert.deepEqual(values, [[{ rank: 3 }], [{ rank: 2, closed: true }], [{ rank: 1 }]]);
  await assert.rejects(db.count("ticket:", { where: ["status=open"] }), /400: condition 1 is invalid/);
});

test("siblings are cut like other documents", async () => {
  const db = connect();
  const document = { "a.b": { c: 1, d: 2 }, "": 3, list: [4, 5], flat: 6, other: 7 };
  await db.put("cut:plain", document);
  const { context } = await db.get("cut:siblings");
  for (const other of [8, 9]) await db.put("cut:siblings", { ...document, other }, context);

  const kept = { "a.b": { c: 1 }, "": 3, list: [4, 5] };
  const found = await collect(db.scan("cut:", { fields: ["a\\.b.c", "\\e", "list.0", "flat.x"] }));
  assert.deepEqual(Object.fromEntries(found), { "cut:plain": [kept], "cut:siblings": [kept, kept] });
});

test("patches and appends test fields and return values", async () => {
  const db = connect();
  await db.put("job", { state: "a&b" });
  assert.deepEqual(await db.append("job", ["log"], [1], { when: ['state="a&b"'] }), [[1]]);
  assert.deepEqual(await db.patch("job", { state: "done" }, { when: ["log exists"] }), { state: "done", log: [[1]] });
  await assert.rejects(db.patch("job", {}, { when: ['state="a&b"'] }), /412/);
});

test("a false condition is definite", async () => {
  const db = connect();
  const operations = [
    { key: "{t}count", increment: 1 },
    { key: "{t}request", if_absent: true, json: true },
  ];
  assert.equal((await db.transact(operations)).results[0].sum, 1);
  const error = await db.transact(operations).catch((thrown) => thrown);
  assert.deepEqual([error.status, error.problem.operation, error.outcomeUnknown], [412, 1, false]);
});

async function withServer(handler, use) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  try {
    return await use(`http://127.0.0.1:${server.address().port}`);
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

// The status and `outcomeUnknown` of the call's error, if any. It must use up exactly these answers, each a status or "drop".
async function outcome(call, answers, keys = []) {
  const tokens = [];
  const handler = (request, response) => {
    const answer = answers[tokens.length] ?? "drop";
    tokens.push(request.headers.authorization);
    keys.push(request.headers["idempotency-key"]);
    request.resume().on("end", () => (answer === "drop" ? response.destroy() : response.writeHead(answer).end()));
  };
  const use = (url) => call(new Client([peers[0], url, url], { token: "secret", timeoutMs: 60_000 }));
  const result = await withServer(handler, use).catch((error) => [error.status, error.outcomeUnknown]);
  assert.deepEqual(tokens, Array(answers.length).fill("Bearer secret"));
  return result;
}

test("what could apply twice is repeated with one key", async () => {
  const keys = [];
  for (const call of [
    (db) => db.increment("k"),
    (db) => db.transact([]),
    (db) => db.patch("k", {}),
    (db) => db.append("k", [], 1),
  ]) {
    assert.equal(await outcome(call, ["drop", 204], keys), undefined);
    assert.equal(keys.at(-1), keys.at(-2));
    assert.deepEqual(await outcome(call, [503, 503]), [503, false]);
    assert.deepEqual(await outcome(call, [504, 503]), [503, true]);
    assert.deepEqual(await outcome(call, [502, 412]), [412, false]);
  }
  assert.equal(new Set(keys).size, 4);
});

test("other writes are repeated, and remember an unknown attempt", async () => {
  for (const call of [(db) => db.put("k", 1), (db) => db.delete("k"), (db) => db.changeSet("k", { add: ["a"] })]) {
    assert.equal(await outcome(call, ["drop", 204]), undefined);
    assert.deepEqual(await outcome(call, [504, 503]), [503, true]);
    assert.deepEqual(await outcome(call, ["drop", 412]), [412, true]);
  }
  assert.deepEqual(await outcome((db) => db.get("k"), ["drop", 504]), [504, false]);
});

test("a count goes on where it ran out of time", async () => {
  const answers = { "/keys?prefix=k&count": { at_least: 2, next: "/keys?counted=2" }, "/keys?counted=2": { count: 5 } };
  const handler = (request, response) => response.end(JSON.stringify(answers[request.url]));
  assert.equal(await withServer(handler, (url) => new Client([url]).count("k")), 5);
});

test("a silent peer times out", async () => {
  const ignore = () => {};
  const increment = (url) => new Client([url], { timeoutMs: 50 }).increment("k");
  await assert.rejects(withServer(ignore, increment), (error) => error.cause.name === "AbortError");
});
