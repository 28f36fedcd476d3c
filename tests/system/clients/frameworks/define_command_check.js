// ioredis' defineCommand: alone, in a pipeline and in a transaction.

const assert = require("node:assert/strict");
const { connect, repeat } = require("./rounds");

const client = connect();
client.defineCommand("book", {
  numberOfKeys: 2,
  lua: `local order = cjson.decode(ARGV[1])
        redis.call("rpush", KEYS[2], order.name)
        return {redis.call("incrby", KEYS[1], order.seats), order.name}`,
});

repeat(async (number) => {
  const keys = [`{${number}}seats`, `{${number}}names`];
  const order = (name, seats) => [...keys, JSON.stringify({ name, seats })];
  const replies = async (batch) => (await batch.exec()).map(([error, reply]) => error ?? reply);
  assert.deepEqual(await client.book(...order("Ada", 2)), [2, "Ada"]);
  assert.deepEqual(await replies(client.pipeline().book(...order("Zoë", 3)).llen(keys[1])), [[5, "Zoë"], 2]);
  assert.deepEqual(await replies(client.multi().book(...order("Bo", 1)).del(keys)), [[6, "Bo"], 2]);
});
