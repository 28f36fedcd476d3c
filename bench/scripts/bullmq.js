// node bullmq.js HOST PORT CLIENTS JOBS: producers add the jobs, and then one worker does as many at a time as there
// were producers. It speaks to sunstar-bench like that tool's own clients: see src/compare/drive.rs.

const { Queue, Worker } = require("bullmq");

const [host, ...numbers] = process.argv.slice(2);
const [port, clients, jobs] = numbers.map(Number);
const connection = { host, port };

function fail(error) {
  console.error(error);
  process.exit(1);
}

/** Adds `count` jobs, and returns the microseconds that each took, in ascending order. */
async function produce(queue, count) {
  const latencies = [];
  let begun = 0;
  const producer = async () => {
    while (begun < count) {
      const start = performance.now();
      await queue.add("plain", { value: begun++ }, { removeOnComplete: 1000 });
      latencies.push(1000 * (performance.now() - start));
    }
  };
  await Promise.all(Array.from({ length: clients }, producer));
  return latencies.sort((a, b) => a - b);
}

/** Does `count` jobs, and returns the worker, which is still connected. */
async function consume(queue, count) {
  const worker = new Worker(queue.name, async (job) => job.data.value, { connection, concurrency: clients });
  worker.on("error", fail).on("failed", (_, error) => fail(error));
  let left = count;
  await new Promise((resolve) => worker.on("completed", () => --left === 0 && resolve()));
  return worker;
}

async function main() {
  const queue = new Queue("bench", { connection }).on("error", fail);
  // Node.js is slow until it has compiled the library.
  const warmUp = Math.ceil(jobs / 4);
  await produce(queue, warmUp);
  await (await consume(queue, warmUp)).close();

  console.log("begin");
  const [start, cpuBefore] = [performance.now(), process.cpuUsage()];
  const latencies = await produce(queue, jobs);
  const worker = await consume(queue, jobs);
  const [seconds, cpu] = [(performance.now() - start) / 1000, process.cpuUsage(cpuBefore)];
  console.log("end");

  await Promise.all([worker.close(), queue.close()]);
  const [p50_us, p99_us] = [0.5, 0.99].map((share) => latencies[Math.floor(share * jobs)]);
  const client_cpu_s = (cpu.user + cpu.system) / 1e6;
  console.log(JSON.stringify({ ops: jobs, seconds, p50_us, p99_us, errors: 0, client_cpu_s }));
}

main().catch(fail);
