// socket.io's Redis adapter, and a sliding-window limiter. Arguments: the addresses of the peers. See web_application.rs.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { argv } from "node:process";
import { setTimeout } from "node:timers/promises";

const require = createRequire(new URL("../../target/node/", import.meta.url));
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { createAdapter } = require("@socket.io/redis-adapter");
const { RedisRateLimiter } = require("rolling-rate-limiter");

const LIMIT = 10;

/** Closed Redis connections, in all and before the last complete round. The start counts as one, since it has no subscriptions. */
let losses = 1;
let overcome = 0;

/** A web server at one peer, with one browser. `latest` has the last number that it got from each server. */
async function start(address) {
  const [publisher, subscriber] = [0, 1].map(() => new Redis(`redis://${address}`).on("error", () => {}));
  for (const connection of [publisher, subscriber]) connection.on("close", () => losses++);
  const http = createServer().listen(0, "127.0.0.1");
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
  await once(http, "listening");

  const latest = [0, 0, 0];
  const browser = io(`http://127.0.0.1:${http.address().port}`).on("tick", (from, number) => {
    assert.ok(number > latest[from], `${number} came after ${latest[from]}`);
    latest[from] = number;
  });
  await once(browser, "connect");

  const limiter = new RedisRateLimiter({ client: publisher, namespace: "limit:", interval: 600_000, maxInInterval: LIMIT });
  return { server, latest, limiter };
}

/** ioredis does not send a block again if its connection has closed between the replies to MULTI and EXEC. */
async function verdict(limiter, id) {
  try {
    return (await limiter.limit(id)) ? "blocked" : "admitted";
  } catch (error) {
    if (error.name !== "AbortError") throw error;
    return "unknown";
  }
}

const sites = await Promise.all(argv.slice(2).map(start));
for (let number = 1; ; number++) {
  const earlierLosses = losses;
  sites.forEach(({ server }, index) => server.emit("tick", index, number));

  const verdicts = await Promise.all(Array.from({ length: 3 * LIMIT }, (_, index) => verdict(sites[index % 3].limiter, number)));
  const count = (wanted) => verdicts.filter((found) => found === wanted).length;
  assert.ok(count("admitted") <= LIMIT && count("admitted") + count("unknown") >= LIMIT, `${verdicts}`);

  const sockets = await sites[number % 3].server.fetchSockets().catch(() => []);
  const isComplete = () => sockets.length === 3 && sites.every(({ latest }) => latest.every((last) => last === number));

  // A subscriber misses what is published while its own peer restarts. Without a lost connection, every message must arrive.
  do await setTimeout(50);
  while (!isComplete() && losses === overcome);
  if (isComplete()) {
    overcome = earlierLosses;
    console.log("round");
  }
}
