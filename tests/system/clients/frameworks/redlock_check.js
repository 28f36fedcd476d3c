// redlock: clients change a counter by GET and SET, which only the lock keeps apart. One cluster is the whole quorum.

const assert = require("node:assert/strict");
const Redlock = require("redlock");
const { connect, repeat } = require("./rounds");

const LOCK_MS = 20_000;
const clients = [connect(), connect(), connect()];

async function increment(client, number) {
  const redlock = new Redlock([client], { retryCount: 2000, retryDelay: 10, retryJitter: 5 });
  const lock = await redlock.lock(`lock:${number}`, LOCK_MS);
  const count = Number(await client.get(`count:${number}`));
  await lock.extend(LOCK_MS);
  await client.set(`count:${number}`, count + 1);
  await lock.unlock();
}

repeat(async (number) => {
  await Promise.all(clients.map((client) => increment(client, number)));
  assert.equal(Number(await clients[0].getdel(`count:${number}`)), clients.length);
});
