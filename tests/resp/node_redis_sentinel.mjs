// Counts through node-redis's Sentinel mode until standard input ends. tests/harness/sentinel.rs has the arguments and output.
import { createRequire } from "node:module";
import { argv, exit, stdin } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

const { createSentinel } = createRequire(new URL("../../target/node/", import.meta.url))("redis");
const key = argv[2];
const { name, ports } = JSON.parse(argv[3]);
stdin.on("end", () => exit()).resume();

const client = createSentinel({ name, sentinelRootNodes: ports.map((port) => ({ host: "127.0.0.1", port })) });

// These events report the sentinels that it skips.
client.on("error", (error) => console.error(error));
await client.connect();

let count = 0;
for (;;) {
  try {
    const expected = count + 1;
    count = await client.incr(key);
    if (count !== expected) console.log("skipped");
    console.log("at", (await client.info("server")).match(/henge_name:(\S+)/)[1]);
  } catch (error) {
    console.log("error", error.name, error.message);
  }
  await sleep(2);
}
