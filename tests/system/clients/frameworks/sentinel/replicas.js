// ioredis and node-redis read from replicas what was just written to the master.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { createSentinel } = require("redis");
const { password, repeat, sentinels } = require("./attempts");

const name = "mymaster";
const connect = (role) => new Redis({ sentinels, name, password, role }).on("error", () => {});
const [master, replica] = ["master", "slave"].map(connect);
const options = { name, sentinelRootNodes: sentinels, nodeClientOptions: { password }, replicaPoolSize: 1 };
const pool = createSentinel(options).on("error", console.error);

pool.connect().then(() =>
  repeat(async () => {
    const count = String(await master.incr("replicas"));
    assert.deepEqual([await replica.get("replicas"), await pool.get("replicas")], [count, count]);
  }),
);
