// A rate limiter and a lock with default settings, whose clients race over several peers. Arguments: the URLs of the peers.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { argv } from "node:process";
import { setTimeout } from "node:timers/promises";

const require = createRequire(new URL("../../target/node/", import.meta.url));
const [Redis, Redlock, { RateLimiterRedis }] = ["ioredis", "redlock", "rate-limiter-flexible"].map((name) => require(name));
const clients = argv.slice(2).map((url) => new Redis(url));
const race = (count, attempt) => Promise.all(Array.from({ length: count }, (_, number) => attempt(number % clients.length)));

const limiters = clients.map((storeClient) => new RateLimiterRedis({ storeClient, points: 25, duration: 3600 }));
const results = await race(60, (peer) => limiters[peer].consume("user").catch((refusal) => refusal));
const consumed = results.map((result) => result.consumedPoints).sort((a, b) => a - b);
assert.deepEqual(
  consumed,
  Array.from({ length: 60 }, (_, number) => number + 1),
);

const redlocks = clients.map((client) => new Redlock([client]));
let holders = 0;
await race(9, async (peer) => {
  let lock;
  while (!(lock = await redlocks[peer].lock("resource", 60_000).catch((error) => assert.equal(error.name, "LockError"))));
  holders += 1;
  await setTimeout(2);
  await lock.extend(60_000);
  assert.equal(holders--, 1);
  await lock.unlock();
});

await Promise.all(clients.map((client) => client.quit()));
console.log("ok");
