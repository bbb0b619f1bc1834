// BullMQ: results through its event stream, a delay, a retry, a priority and a flow. run.py describes the environment and files.
import { deepStrictEqual, ok } from "node:assert";
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { argv, env, exit } from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

const { FlowProducer, Queue, QueueEvents, Worker } = createRequire(new URL("../../../target/node/", import.meta.url))("bullmq");

const mode = env.QUEUE_MODE;
const faults = mode === "faults" || mode === "outage";
const hasCache = mode === "cache" || mode === "prefix";
const flood = Boolean(env.QUEUE_FLOOD);
const peers = env.QUEUE_PORTS.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
// Without these timeouts, ioredis waits for a frozen server forever. An idle worker blocks for 5 s, which must fit into the first.
const sentinel = { name: "mymaster", sentinels: peers, socketTimeout: 7000, sentinelCommandTimeout: 2000 };
const connection = { db: Number(env.QUEUE_DATABASE), ...(mode === "faults" ? sentinel : peers[0]) };

const record = (file, job) => appendFileSync(file, `${job}\n`);
const count = (file) => readFileSync(file, "utf8").split("\n").length - 1;

/** Keeps a job running while the cache passes. Its lock is a string with a TTL, like the keys of the cache. */
async function outlastCache(job) {
  while (!existsSync("cache-ended")) await sleep(200);

  // An exception would not do, since BullMQ would run the job again as a stalled one.
  if (!(await job.extendLock(job.token, 30000))) {
    console.error(`job ${job.name} has lost its lock`);
    exit(1);
  }
}

async function perform(job) {
  if (hasCache && job.name === "0") await outlastCache(job);
  if (job.name === "retried" && job.attemptsMade === 0) throw new Error("the first attempt fails on purpose");

  record("performed", job.name);
  return job.name === "parent" ? Object.values(await job.getChildrenValues()) : job.data;
}

function work() {
  // If the reply to a fetch is lost, the job stays active until it counts as stalled. By default that takes up to 90 s.
  const stalls = faults && { lockDuration: 15000, stalledInterval: 2000 };
  const concurrency = flood || hasCache || mode === "backlog" ? 10 : 1;
  new Worker("jobs", perform, { connection, ...stalls, concurrency }).on("error", console.error);
}

async function exercise() {
  const queue = new Queue("jobs", { connection });
  const flows = new FlowProducer({ connection });
  // From the stream's start, since a job may finish before the first read.
  const events = new QueueEvents("jobs", { connection, lastEventId: "0" });

  const jobs = await queue.addBulk(Array.from({ length: 10 }, (_, number) => ({ name: `${number}`, data: { number } })));
  jobs.push(await queue.add("delayed", "later", { delay: 1000 }));
  jobs.push(await queue.add("retried", "again", { attempts: 2, backoff: 500 }));
  jobs.push(await queue.add("prioritized", "urgent", { priority: 1 }));
  const flow = await flows.add({ name: "parent", queueName: "jobs", children: [{ name: "child", queueName: "jobs", data: 7 }] });
  for (const job of [...jobs, flow.job, flow.children[0].job]) record("acknowledged", job.name);

  for (const job of jobs) deepStrictEqual(await job.waitUntilFinished(events), job.data);
  deepStrictEqual(await flow.job.waitUntilFinished(events), [7]);
  deepStrictEqual(await queue.getJobCounts("completed", "active", "failed"), { completed: jobs.length + 2, active: 0, failed: 0 });

  await queue.obliterate();
  await Promise.all([queue.close(), flows.close(), events.close()]);
}

async function sendLarge() {
  const queue = new Queue("jobs", { connection });
  const events = new QueueEvents("jobs", { connection, lastEventId: "0" });

  const job = await queue.add("large", "x".repeat(Number(env.QUEUE_JOB_BYTES)));
  record("acknowledged", job.name);
  ok((await job.waitUntilFinished(events)) === job.data, "the result differs");
  await Promise.all([queue.close(), events.close()]);
}

/**
 * Drains twice the backlog, which takes one script. Two fifths of the backlog itself are a flow, which takes one MULTI block.
 * @param {number} backlog
 */
async function pileUp(backlog) {
  const queue = new Queue("jobs", { connection });
  const flows = new FlowProducer({ connection });
  /** @type {(prefix: string, length: number) => {name: string}[]} */
  const numbered = (prefix, length) =>
    Array.from({ length }, (_, data) => ({ name: `${prefix}-${data}`, queueName: "jobs", data, opts: { removeOnComplete: true } }));
  /** @param {{name: string}[]} jobs */
  const add = async (jobs) => {
    for (let first = 0; first < jobs.length; first += 1000) await queue.addBulk(jobs.slice(first, first + 1000));
  };

  await add(numbered("drained", 2 * backlog));
  deepStrictEqual(await queue.count(), 2 * backlog);
  await queue.drain();
  deepStrictEqual(await queue.count(), 0);

  const children = numbered("child", 0.4 * backlog);
  const others = numbered("job", backlog - children.length);
  const flow = await flows.add({ name: "parent", queueName: "jobs", children });
  await add(others);
  for (const job of [flow.job, ...children, ...others]) record("acknowledged", job.name);
  await Promise.all([queue.close(), flows.close()]);
}

async function stream(first, step) {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for (let job = first; ; job += step) {
    try {
      await queue.add(`${job}`, {});
      record("acknowledged", job);
    } catch (error) {
      console.error(`job ${job}: ${error}`);
    }

    if (flood) continue;
    do await sleep(200);
    while (count("acknowledged") - count("performed") >= 20);
  }
}

if (argv[2] === "worker") work();
else if (flood) await Promise.all(Array.from({ length: 10 }, (_, first) => stream(first, 10)));
else if (faults || hasCache) await stream(0, 1);
else if (mode === "large") await sendLarge();
else if (mode === "backlog") await pileUp(Number(env.QUEUE_BACKLOG));
else await exercise();
