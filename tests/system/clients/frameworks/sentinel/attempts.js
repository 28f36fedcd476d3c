// The loop of each JavaScript program: see ../failover.py.

const { setTimeout: sleep } = require("node:timers/promises");

exports.sentinels = process.env.SENTINELS.split(" ").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

// For the data only.
exports.password = process.env.PASSWORD || undefined;

// Prints when each round began that succeeds. One may fail while a node dies, as with Redis.
exports.repeat = async (oneRound) => {
  for (;;) {
    const begun = Date.now() / 1000;
    try {
      await oneRound();
      console.log(begun);
    } catch (error) {
      console.error(error);
    }
    await sleep(50);
  }
};
