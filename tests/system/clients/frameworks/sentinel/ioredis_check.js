// ioredis with `sentinels`, and otherwise its default settings.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { password, repeat, sentinels } = require("./attempts");

const client = new Redis({ sentinels, name: "mymaster", password }).on("error", () => {});

repeat(async () => {
  const count = await client.incr("ioredis");
  assert.equal(await client.get("ioredis"), String(count));
});
