// The loop of each program for Node.js: see run.py and speed.py.

const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

/** A client that reconnects without printing each attempt. */
exports.connect = (options = {}) => new Redis(process.env.REDIS_URL, options).on("error", () => {});

/** Prints how many jobs a second `load` has done, and ends the program. Its first call only warms up. */
async function timeLoad(load, seconds) {
  await load();
  const begun = performance.now();
  let jobs = 0;
  while (performance.now() - begun < 1000 * seconds) jobs += await load();
  console.log(String((1000 * jobs) / (performance.now() - begun)));
  process.exit();
}

exports.repeat = async (oneRound, load) => {
  if (process.env.TIMED_SECONDS) return timeLoad(load, Number(process.env.TIMED_SECONDS));
  for (let number = 0; ; number++) {
    try {
      await oneRound(number);
      console.log("ok");
    } catch (error) {
      console.log(`round ${number}: ${JSON.stringify(String(error))}`);
    }
    await sleep(200);
  }
};
