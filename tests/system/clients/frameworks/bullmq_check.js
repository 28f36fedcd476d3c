// BullMQ: plain, prioritised, delayed and retried jobs, and a parent with children. Results arrive by a stream.

const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { connect, repeat } = require("./rounds");

const PATIENCE_MS = 20_000;
// Its scripts use many keys, so with several groups they need a tag, as in Redis Cluster.
const options = { connection: connect({ maxRetriesPerRequest: null }), prefix: process.env.GROUPS === "1" ? "bull" : "{bull}" };
const runs = new Map();

async function work(job) {
  runs.set(job.data.number, (runs.get(job.data.number) ?? 0) + 1);
  if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("try again");
  const children = Object.values(await job.getChildrenValues());
  return children.reduce((sum, value) => sum + value, job.data.value);
}

const [queue, events, flows] = [new Queue("jobs", options), new QueueEvents("jobs", options), new FlowProducer(options)];
for (const part of [queue, events, flows, new Worker("jobs", work, { ...options, concurrency: 4 })]) part.on("error", () => {});

/** With nothing but the address: each part has its own connection, and the worker takes one job at a time. */
async function load() {
  const { hostname, port, pathname } = new URL(process.env.REDIS_URL);
  const plain = { connection: { host: hostname, port: Number(port), db: Number(pathname.slice(1)) } };
  const [producer, worker] = [new Queue("load", plain), new Worker("load", async (job) => job.data.value, plain)];
  const count = 200;
  let left = count;
  const done = new Promise((resolve) => worker.on("completed", () => --left === 0 && resolve()));
  for (let value = 0; value < count; value++) await producer.add("plain", { value });
  await done;
  await Promise.all([producer.close(), worker.close()]);
  return count;
}

repeat(async (number) => {
  const job = (name, value, opts) => ({ name, queueName: "jobs", data: { number, value }, opts });
  const jobs = await queue.addBulk([
    job("plain", 1),
    job("urgent", 2, { priority: 1 }),
    job("delayed", 3, { delay: 20 }),
    job("flaky", 4, { attempts: 2 }),
  ]);
  jobs.push((await flows.add({ ...job("parent", 5), children: [job("child", 10), job("child", 20)] })).job);
  assert.deepEqual(await Promise.all(jobs.map((it) => it.waitUntilFinished(events, PATIENCE_MS))), [1, 2, 3, 4, 35]);
  assert.equal(runs.get(number), 8);
}, load);
