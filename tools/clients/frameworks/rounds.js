// The loop of each program for Node.js: see run.py.

const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

/** A client that reconnects without printing each attempt. */
exports.connect = (options = {}) => new Redis(process.env.REDIS_URL, options).on("error", () => {});

exports.repeat = async (oneRound) => {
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
