// ioredis with `sentinels`, and otherwise its default settings: see ../failover.py.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const sentinels = process.env.SENTINELS.split(" ").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const client = new Redis({ sentinels, name: "mymaster" }).on("error", () => {});

async function repeat() {
  for (;;) {
    const begun = Date.now() / 1000;
    try {
      const count = await client.incr("ioredis");
      assert.equal(await client.get("ioredis"), String(count));
      console.log(begun);
    } catch (error) {
      console.error(error);
    }
    await sleep(50);
  }
}

repeat();
