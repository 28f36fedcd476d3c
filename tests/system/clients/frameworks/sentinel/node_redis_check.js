// node-redis' `createSentinel`, with its default settings.

const assert = require("node:assert/strict");
const { createSentinel } = require("redis");
const { password, repeat, sentinels } = require("./attempts");

const options = { name: "mymaster", sentinelRootNodes: sentinels, nodeClientOptions: { password } };
const client = createSentinel(options).on("error", console.error);

client.connect().then(() =>
  repeat(async () => {
    const count = await client.incr("node-redis");
    assert.equal(await client.get("node-redis"), String(count));
  }),
);
