// Counts through ioredis's Sentinel mode until standard input ends. tests/harness/sentinel.rs has the arguments and output.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { argv, exit, stdin } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

const Redis = createRequire(new URL("../../target/node/", import.meta.url))("ioredis");
const key = argv[2];
const { name, ports, token, ca } = JSON.parse(argv[3]);
stdin.on("end", () => exit()).resume();

const tls = ca && { ca: readFileSync(ca) };
const client = new Redis({
  name,
  sentinels: ports.map((port) => ({ host: "localhost", port })),
  family: 4,
  // The tests expect the next peer of this list, and not one that it has learned of.
  updateSentinels: false,
  ...(token && { password: token, sentinelPassword: token }),
  ...(tls && { tls, sentinelTLS: tls, enableTLSForSentinelMode: true }),
  ...JSON.parse(argv[4]),
});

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
