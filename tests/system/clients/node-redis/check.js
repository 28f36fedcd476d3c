"use strict";
// node-redis against Sunstar, or Redis: see `conversation.js`.

const events = require("node:events");
const { createClient, createCluster, ErrorReply, WatchError, RESP_TYPES } = require("redis");
const { comesTo, converse, expect, expectLeft, refused } = require("../conversation.js");

const [mode, address] = process.argv.slice(2);
const isRestricted = "RESTRICTED" in process.env;
const url = `${isRestricted ? "rediss" : "redis"}://${address}`;
const defaults = isRestricted ? { socket: { tls: true }, username: "app", password: "app-secret" } : {};
const isCluster = mode === "cluster";
const client = isCluster ? createCluster({ rootNodes: [{ url }], defaults }) : createClient({ url, ...defaults });
// What fails is told by the command that did.
client.on("error", () => {});

/** A client of each node that has keys; of one node alone. */
const nodes = () => Promise.all(isCluster ? client.masters.map((master) => client.nodeClient(master)) : [client]);
const node = async () => (await nodes())[0];

/** A command that the library does not know; a cluster sends it to the node that has the key. */
const send = (key, ...command) =>
  isCluster ? client.sendCommand(key, false, command.map(String)) : client.sendCommand(command.map(String));

/** The command may have run. Send it again only with the same session and sequence number. */
class OutcomeUnknown extends Error {}

/** Errors that say nothing about earlier attempts. */
const REFUSAL =
  /^(UNCERTAIN|LOADING|CLUSTERDOWN|TRYAGAIN|MOVED|OOM|MISCONF|NOREPLICAS|SESSION_EXPIRED|NOAUTH|WRONGPASS|NOPERM|DENIED|ERR max number)/;

/** Executes a command at most once. Returns its reply, or throws its error or `OutcomeUnknown`. */
async function once(key, session, sequence, ...command) {
  for (let attempt = 0; ; attempt++) {
    try {
      return await send(key, "ONCE", key, session, sequence, ...command);
    } catch (error) {
      if (error instanceof ErrorReply && !REFUSAL.test(error.message)) throw error;
      if (attempt === 9 || error.message.startsWith("SESSION_EXPIRED")) {
        throw new OutcomeUnknown(`outcome unknown: ${error.message}`, { cause: error });
      }
      await new Promise((resolve) => setTimeout(resolve, 20 * 2 ** attempt));
    }
  }
}

const openSession = () => send(undefined, "SESSION", "OPEN");

const families = {
  async connection(tag) {
    const own = (await node()).duplicate();
    own.on("error", () => {});
    await own.connect();
    expect("PING", await own.ping(), "PONG");
    expect("ECHO", await own.echo(`${tag} \r\n ü`), `${tag} \r\n ü`);
    expect("CLIENT SETNAME", [await own.clientSetName("name"), await own.clientGetName()], ["OK", "name"]);
    const info = await own.clientInfo();
    expect("CLIENT INFO", [info.id, info.name], [await own.clientId(), "name"]);
    expect("CLIENT LIST", (await own.clientList({ TYPE: "NORMAL" })).some(({ id }) => id === info.id), true);
    expect("CLIENT KILL of nobody", await own.clientKill({ filter: "ID", id: 1e15 }), 0);
    expect("SELECT", await own.sendCommand(["SELECT", "0"]), "OK");
    expect("TIME", Number((await own.time())[0]) > 1_700_000_000, true);
    await own.close();
    if (!isCluster) await copies(`${tag}copy`);
  },

  async server(tag) {
    const one = await node();
    const info = await one.info();
    for (const field of ["redis_version", "used_memory", "connected_clients", "role", "used_cpu_user"]) {
      expect(`INFO ${field}`, info.includes(`\r\n${field}:`), true);
    }
    expect("CONFIG GET", await one.configGet("maxmemory-policy"), { "maxmemory-policy": "noeviction" });
    expect("COMMAND COUNT", (await one.commandCount()) > 80, true);
    expect("COMMAND GETKEYS", await one.commandGetKeys(["MSET", "a", "1", "b", "2"]), ["a", "b"]);
    expect("COMMAND INFO", (await one.commandInfo(["get", "nosuch"])).map((found) => found?.firstKeyIndex), [1, null]);
    expect("ACL WHOAMI", await one.aclWhoAmI(), "default");
    await client.set(`${tag}a`, "x".repeat(1000));
    expect("MEMORY USAGE", (await client.memoryUsage(`${tag}a`)) > 1000, true);
    expect("OBJECT ENCODING", await client.objectEncoding(`${tag}a`), "raw");
    const sizes = await Promise.all((await nodes()).map((each) => each.dbSize()));
    expect("DBSIZE", sizes.some((size) => size > 0), true);
  },

  async strings(tag) {
    const [a, b, c] = ["a", "b", "c"].map((name) => tag + name);
    expect("SET", await client.set(a, "hello"), "OK");
    expect("GET", [await client.get(a), await client.get(b)], ["hello", null]);
    expect("APPEND", await client.append(a, ", world"), 12);
    expect("STRLEN", await client.strLen(a), 12);
    expect("GETRANGE", await client.getRange(a, -5, -1), "world");
    expect("SETRANGE", [await client.setRange(a, 7, "there"), await client.setRange(b, 3, "x")], [12, 4]);
    expect("GET after SETRANGE", await client.get(b), "\0\0\0x");
    expect("SET NX", await client.set(a, "1", { condition: "NX" }), null);
    expect("SET XX", await client.set(c, "1", { condition: "XX" }), null);
    expect("SET GET", await client.set(a, "new", { GET: true }), "hello, there");
    expect("SETNX", [await client.setNX(c, "c"), await client.setNX(c, "d")], [1, 0]);
    expect("GETSET", await client.getSet(c, "e"), "c");
    expect("GETDEL", [await client.getDel(c), await client.exists(c)], ["e", 0]);
    expect("MSET", await client.mSet({ [a]: "ohmytext", [b]: "mynewtext" }), "OK");
    expect("MGET", await client.mGet([a, c, b]), ["ohmytext", null, "mynewtext"]);
    expect("MSETNX", [await client.mSetNX({ [b]: "1", [c]: "2" }), await client.exists(c)], [0, 0]);
    expect("LCS", [await client.lcs(a, b), await client.lcsLen(a, b)], ["mytext", 6]);
    const binary = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
    await client.set(a, binary);
    const found = await client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }).get(a);
    expect("SET of any bytes", binary.equals(found), true);
  },

  async numbers(tag) {
    const n = `${tag}n`;
    expect("INCR", [await client.incr(n), await client.incrBy(n, 41)], [1, 42]);
    expect("DECR", [await client.decr(n), await client.decrBy(n, 50)], [41, -9]);
    expect("INCRBYFLOAT", await client.incrByFloat(n, 0.5), "-8.5");
    await refused("value is not an integer or out of range", () => client.incr(n));
    await client.set(n, "9223372036854775807");
    await refused("increment or decrement would overflow", () => client.incr(n));
  },

  async bits(tag) {
    const [a, b, c, f] = ["a", "b", "c", "f"].map((name) => tag + name);
    expect("SETBIT", [await client.setBit(a, 7, 1), await client.setBit(a, 7, 0)], [0, 1]);
    await client.mSet({ [a]: "foobar", [b]: "abcdef" });
    expect("GETBIT", [await client.getBit(a, 0), await client.getBit(a, 1)], [0, 1]);
    expect("BITCOUNT", [await client.bitCount(a), await client.bitCount(a, { start: 5, end: 30, mode: "BIT" })], [26, 17]);
    expect("BITPOS", [await client.bitPos(a, 1), await client.bitPos(a, 0, 2)], [1, 16]);
    expect("BITOP", [await client.bitOp("AND", c, [a, b]), await client.get(c)], [6, "`bc`ab"]);
    const changes = [
      { operation: "INCRBY", encoding: "i5", offset: 100, increment: 1 },
      { operation: "GET", encoding: "u4", offset: 0 },
      { operation: "OVERFLOW", behavior: "FAIL" },
      { operation: "INCRBY", encoding: "u2", offset: 102, increment: 4 },
    ];
    expect("BITFIELD", await client.bitField(f, changes), [1, 0, null]);
    expect("BITFIELD_RO", await client.bitFieldRo(f, [{ encoding: "i5", offset: 100 }]), [1]);
  },

  async keys(tag) {
    const names = Array.from({ length: 20 }, (_, number) => tag + number);
    await client.mSet(names.map((name) => [name, "x"]));
    const [a, b, c] = [names[0], names[1], `${tag}c`];
    expect("EXISTS", await client.exists([a, a, c]), 2);
    expect("TYPE", [await client.type(a), await client.type(c)], ["string", "none"]);
    expect("TOUCH", await client.touch([a, b, c]), 2);
    const found = new Set();
    for (const each of await nodes()) {
      for await (const some of each.scanIterator({ MATCH: `${tag}*`, COUNT: 1000 })) some.forEach((name) => found.add(name));
    }
    expect("SCAN", [...found].sort(), [...names].sort());
    const matching = await Promise.all((await nodes()).map((each) => each.keys(`${tag}1?`)));
    expect("KEYS", [...new Set(matching.flat())].sort(), names.slice(10));
    await client.set(a, "first");
    const copies = [await client.copy(a, c), await client.copy(a, b), await client.copy(a, b, { REPLACE: true })];
    expect("COPY", copies, [1, 0, 1]);
    expect("RENAME", [await client.rename(a, b), await client.get(b), await client.exists(a)], ["OK", "first", 0]);
    expect("RENAMENX", [await client.renameNX(b, c), await client.renameNX(b, a)], [0, 1]);
    await refused("no such key", () => client.rename(b, c));
    expect("DEL", await client.del([a, b, c]), 2);
    expect("UNLINK", await client.unlink(names), 18);
  },

  async lifetimes(tag) {
    const [a, b] = [`${tag}a`, `${tag}b`];
    await client.set(a, "1");
    expect("TTL", [await client.ttl(a), await client.pTTL(b)], [-1, -2]);
    let since = performance.now();
    expect("EXPIRE", await client.expire(a, 100), 1);
    expectLeft("TTL after EXPIRE", since, await client.ttl(a), 100);
    expect("EXPIRE NX and GT", [await client.expire(a, 50, "NX"), await client.expire(a, 500, "GT")], [0, 1]);
    expect("PERSIST", [await client.persist(a), await client.persist(a)], [1, 0]);
    expect("EXPIREAT", [await client.expireAt(a, 4102444800), await client.expireTime(a)], [1, 4102444800]);
    expect("PEXPIREAT", [await client.pExpireAt(a, 4102444800123), await client.pExpireTime(a)], [1, 4102444800123]);
    expect("SET KEEPTTL", await client.set(a, "2", { expiration: "KEEPTTL" }), "OK");
    expect("EXPIRETIME", await client.expireTime(a), 4102444800);
    expect("GETEX", [await client.getEx(a, { type: "PERSIST" }), await client.ttl(a)], ["2", -1]);
    since = performance.now();
    expect("SETEX", [await client.setEx(b, 100, "b"), await client.pSetEx(b, 90_000, "c")], ["OK", "OK"]);
    expectLeft("PTTL after PSETEX", since, await client.pTTL(b), 90_000, 1);
    expect("EXPIRE in the past", [await client.pExpire(b, -1), await client.exists(b)], [1, 0]);
    since = performance.now();
    await client.set(a, "short", { expiration: { type: "PX", value: 30 } });
    while ((await client.get(a)) !== null) {
      const left = await client.pTTL(a);
      expect("PTTL of what is there", left === -2 || (left >= 0 && left <= 30), true);
    }
    expectLeft("What is gone", since, 0, 30, 1);
  },

  async pipelines(tag) {
    // Commands of one turn of the event loop leave together.
    const spread = Array.from({ length: 50 }, (_, number) => `${tag.slice(1, -1)}:${number}`);
    const writes = spread.flatMap((name) => [client.set(name, name), client.append(name, "!")]);
    expect("100 writes at once", await Promise.all(writes), spread.flatMap((name) => ["OK", name.length + 1]));
    // Not beside the writes: what a node sends on to another comes behind what it answers itself.
    const reads = spread.map((name) => client.get(name));
    expect("50 reads at once", await Promise.all(reads), spread.map((name) => `${name}!`));
    const n = `${tag}n`;
    const replies = await Promise.allSettled([client.incr(n), client.set(n, "x"), client.incr(n), client.append(n, "y")]);
    const [first, second, third, last] = replies.map(({ value, reason }) => value ?? reason.message);
    expect("an error in the midst", [first, second, last], [1, "OK", 2]);
    expect("the error", third, "ERR value is not an integer or out of range");
  },

  async transactions(tag) {
    const [a, b] = [`${tag}a`, `${tag}b`];
    const answers = await client.multi().set(a, "1").incr(a).mGet([a, b]).exec();
    expect("MULTI EXEC", answers, ["OK", 2, ["2", null]]);
    // A transaction over several round trips has a connection of its own, to the node that has the key.
    const own = (isCluster ? await client.nodeClient(await ownerOf(a)) : client).duplicate();
    own.on("error", () => {});
    await own.connect();
    await own.watch(a);
    expect("WATCH of what stays", await own.multi().incr(a).exec(), [3]);
    await own.watch(a);
    await client.set(a, "changed");
    const outcome = await own.multi().set(a, "lost").exec().catch((error) => error);
    expect("WATCH of what changed", [outcome instanceof WatchError, await client.get(a)], [true, "changed"]);
    await own.watch(a);
    expect("UNWATCH", await own.unwatch(), "OK");
    await own.close();
  },

  async rights(tag) {
    expect("GET of what may be read", await client.get("public"), null);
    await refused("No permissions to access a key", () => client.set("public", "1"));
    await refused("User app has no permissions to run the 'restore' command", () => client.restore(tag, 0, "x"));
  },

  async refusals(tag) {
    const a = `${tag}a`;
    const one = await node();
    await refused("unknown command 'NOSUCH'", () => one.sendCommand(["NOSUCH", a]));
    await refused("wrong number of arguments for 'get' command", () => one.sendCommand(["GET"]));
    await refused("syntax error", () => send(a, "SET", a, 1, "EX", 1, "PX", 1));
    await refused("invalid expire time in 'set' command", () => client.set(a, "1", { expiration: { type: "EX", value: 0 } }));
    await refused("bit offset is not an integer or out of range", () => client.setBit(a, -1, 1));
  },

  async cluster() {
    const one = await node();
    expect("CLUSTER KEYSLOT", await one.clusterKeySlot("foo"), 12182);
    // It is not while the leader of some slots is elected.
    await comesTo("CLUSTER INFO", async () => (await one.clusterInfo()).startsWith("cluster_state:ok\r\n"), true);
    expect("CLUSTER NODES", (await one.clusterNodes()).trim().split("\n").length, 3);
    const slots = await one.clusterSlots();
    expect("CLUSTER SLOTS", slots.reduce((sum, { from, to }) => sum + to - from + 1, 0), 16384);
    await refused("CROSSSLOT Keys in request don't hash to the same slot", () => one.mGet(["a", "b"]));
  },
};

/** The library answers reads from its own copies, and the server says when these are of no use any more. */
async function copies(key) {
  const own = createClient({ url, RESP: 3, clientSideCache: {} });
  own.on("error", () => {});
  await own.connect();
  const cache = own.clientSideCache;
  for (let round = 0; round < 5; round++) {
    await client.set(key, `${round}`);
    // The node that is asked may hear of the change behind the answer: then there is no copy yet.
    const { hitCount } = cache.stats();
    while (cache.stats().hitCount === hitCount) expect("GET", await own.get(key), `${round}`);
    const told = events.once(cache, "invalidate");
    await client.append(key, "!");
    await told;
  }
  await own.close();
}

/** The node that has a key. */
async function ownerOf(key) {
  return client.slots[await (await node()).clusterKeySlot(key)].master;
}

client
  .connect()
  .then(() => converse(families, { client, once, openSession }))
  .finally(() => client.destroy());
