"use strict";
// ioredis against Sunstar, or Redis: see `conversation.js`.

const Redis = require("ioredis");
const { comesTo, converse, expect, expectLeft, refused } = require("../conversation.js");

const [mode, address] = process.argv.slice(2);
const [host, port] = address.split(":");
const isCluster = mode === "cluster";
const redisOptions = process.env.RESTRICTED ? { tls: {}, username: "app", password: "app-secret" } : {};
const client = isCluster
  ? new Redis.Cluster([{ host, port }], { redisOptions })
  : new Redis({ host, port, ...redisOptions });
// What fails is told by the command that did.
client.on("error", () => {});

/** A client of each node that has keys; of one node alone. */
const nodes = () => (isCluster ? client.nodes("master") : [client]);
const node = () => nodes()[0];

/** `ONCE`, which a cluster sends to the node that has the key. */
class Once extends Redis.Command {
  constructor(...args) {
    super("ONCE", args, { replyEncoding: "utf8" });
  }

  getKeys() {
    return [this.args[0]];
  }
}

/** The command may have run. Send it again only with the same session and sequence number. */
class OutcomeUnknown extends Error {}

/** Errors that say nothing about earlier attempts. */
const REFUSAL =
  /^(UNCERTAIN|LOADING|CLUSTERDOWN|TRYAGAIN|MOVED|OOM|MISCONF|NOREPLICAS|SESSION_EXPIRED|NOAUTH|WRONGPASS|NOPERM|DENIED|ERR max number)/;

/** Executes a command at most once. Returns its reply, or throws its error or `OutcomeUnknown`. */
async function once(key, session, sequence, ...command) {
  for (let attempt = 0; ; attempt++) {
    try {
      return await client.sendCommand(new Once(key, session, sequence, ...command));
    } catch (error) {
      if (error instanceof Redis.ReplyError && !REFUSAL.test(error.message)) throw error;
      if (attempt === 9 || error.message.startsWith("SESSION_EXPIRED")) {
        throw new OutcomeUnknown(`outcome unknown: ${error.message}`, { cause: error });
      }
      await new Promise((resolve) => setTimeout(resolve, 20 * 2 ** attempt));
    }
  }
}

const openSession = () => client.call("SESSION", "OPEN");

const families = {
  async connection(tag) {
    expect("PING", await node().ping(), "PONG");
    expect("ECHO", await node().echo(`${tag} \r\n ü`), `${tag} \r\n ü`);
    const own = node().duplicate();
    expect("CLIENT SETNAME", await own.client("SETNAME", "name"), "OK");
    expect("CLIENT GETNAME", await own.client("GETNAME"), "name");
    const id = await own.client("ID");
    expect("CLIENT INFO", (await own.client("INFO")).startsWith(`id=${id} `), true);
    expect("CLIENT LIST", (await own.client("LIST", "ID", id)).includes(" name=name "), true);
    expect("SELECT", await own.select(0), "OK");
    expect("RESET", await own.call("RESET"), "RESET");
    expect("QUIT", await own.quit(), "OK");
    expect("TIME", Number((await node().time())[0]) > 1_700_000_000, true);
  },

  async server(tag) {
    const info = await node().info();
    for (const field of ["redis_version", "used_memory", "connected_clients", "role", "used_cpu_user"]) {
      expect(`INFO ${field}`, info.includes(`\r\n${field}:`), true);
    }
    expect("INFO cluster", (await node().info("cluster")).includes(`cluster_enabled:${Number(isCluster)}`), true);
    expect("CONFIG GET", Object.values(await node().config("GET", "maxmemory-policy")).includes("noeviction"), true);
    expect("COMMAND COUNT", (await node().command("COUNT")) > 80, true);
    expect("COMMAND GETKEYS", await node().command("GETKEYS", "MSET", "a", 1, "b", 2), ["a", "b"]);
    expect("ACL WHOAMI", await node().acl("WHOAMI"), "default");
    expect("SLOWLOG", (await node().slowlog("GET", 2)).length <= 2, true);
    await client.set(`${tag}a`, "x".repeat(1000));
    expect("MEMORY USAGE", (await client.memory("USAGE", `${tag}a`)) > 1000, true);
    expect("OBJECT ENCODING", await client.object("ENCODING", `${tag}a`), "raw");
    const sizes = await Promise.all(nodes().map((each) => each.dbsize()));
    expect("DBSIZE", sizes.some((size) => size > 0), true);
  },

  async strings(tag) {
    const [a, b, c] = ["a", "b", "c"].map((name) => tag + name);
    expect("SET", await client.set(a, "hello"), "OK");
    expect("GET", [await client.get(a), await client.get(b)], ["hello", null]);
    expect("APPEND", await client.append(a, ", world"), 12);
    expect("STRLEN", await client.strlen(a), 12);
    expect("GETRANGE", await client.getrange(a, -5, -1), "world");
    expect("SETRANGE", [await client.setrange(a, 7, "there"), await client.setrange(b, 3, "x")], [12, 4]);
    expect("GET after SETRANGE", await client.get(b), "\0\0\0x");
    expect("SET NX and XX", [await client.set(a, 1, "NX"), await client.set(c, 1, "XX")], [null, null]);
    expect("SET GET", await client.set(a, "new", "GET"), "hello, there");
    expect("SETNX", [await client.setnx(c, "c"), await client.setnx(c, "d")], [1, 0]);
    expect("GETSET", await client.getset(c, "e"), "c");
    expect("GETDEL", [await client.getdel(c), await client.exists(c)], ["e", 0]);
    expect("MSET", await client.mset(a, "ohmytext", b, "mynewtext"), "OK");
    expect("MGET", await client.mget(a, c, b), ["ohmytext", null, "mynewtext"]);
    expect("MSETNX", [await client.msetnx(b, 1, c, 2), await client.exists(c)], [0, 0]);
    expect("LCS", [await client.lcs(a, b), await client.lcs(a, b, "LEN")], ["mytext", 6]);
    const binary = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
    await client.set(a, binary);
    expect("SET of any bytes", binary.equals(await client.getBuffer(a)), true);
  },

  async numbers(tag) {
    const n = `${tag}n`;
    expect("INCR", [await client.incr(n), await client.incrby(n, 41)], [1, 42]);
    expect("DECR", [await client.decr(n), await client.decrby(n, 50)], [41, -9]);
    expect("INCRBYFLOAT", await client.incrbyfloat(n, 0.5), "-8.5");
    await refused("value is not an integer or out of range", () => client.incr(n));
    await client.set(n, "9223372036854775807");
    await refused("increment or decrement would overflow", () => client.incr(n));
  },

  async bits(tag) {
    const [a, b, c, f] = ["a", "b", "c", "f"].map((name) => tag + name);
    expect("SETBIT", [await client.setbit(a, 7, 1), await client.setbit(a, 7, 0)], [0, 1]);
    await client.mset(a, "foobar", b, "abcdef");
    expect("GETBIT", [await client.getbit(a, 0), await client.getbit(a, 1)], [0, 1]);
    expect("BITCOUNT", [await client.bitcount(a), await client.bitcount(a, 5, 30, "BIT")], [26, 17]);
    expect("BITPOS", [await client.bitpos(a, 1), await client.bitpos(a, 0, 2)], [1, 16]);
    expect("BITOP", [await client.bitop("AND", c, a, b), await client.get(c)], [6, "`bc`ab"]);
    const changes = ["INCRBY", "i5", 100, 1, "GET", "u4", 0, "OVERFLOW", "FAIL", "INCRBY", "u2", 102, 4];
    expect("BITFIELD", await client.bitfield(f, ...changes), [1, 0, null]);
    expect("BITFIELD_RO", await client.bitfield_ro(f, "GET", "i5", 100), [1]);
  },

  async keys(tag) {
    const names = Array.from({ length: 20 }, (_, number) => tag + number);
    await client.mset(...names.flatMap((name) => [name, "x"]));
    const [a, b, c] = [names[0], names[1], `${tag}c`];
    expect("EXISTS", await client.exists(a, a, c), 2);
    expect("TYPE", [await client.type(a), await client.type(c)], ["string", "none"]);
    expect("TOUCH", await client.touch(a, b, c), 2);
    const found = new Set();
    for (const each of nodes()) {
      for await (const some of each.scanStream({ match: `${tag}*`, count: 1000 })) some.forEach((name) => found.add(name));
    }
    expect("SCAN", [...found].sort(), [...names].sort());
    const matching = await Promise.all(nodes().map((each) => each.keys(`${tag}1?`)));
    expect("KEYS", [...new Set(matching.flat())].sort(), names.slice(10));
    await client.set(a, "first");
    expect("COPY", [await client.copy(a, c), await client.copy(a, b), await client.copy(a, b, "REPLACE")], [1, 0, 1]);
    expect("RENAME", [await client.rename(a, b), await client.get(b), await client.exists(a)], ["OK", "first", 0]);
    expect("RENAMENX", [await client.renamenx(b, c), await client.renamenx(b, a)], [0, 1]);
    await refused("no such key", () => client.rename(b, c));
    expect("DEL", await client.del(a, b, c), 2);
    expect("UNLINK", await client.unlink(...names), 18);
  },

  async lifetimes(tag) {
    const [a, b] = [`${tag}a`, `${tag}b`];
    await client.set(a, 1);
    expect("TTL", [await client.ttl(a), await client.pttl(b)], [-1, -2]);
    let since = performance.now();
    expect("EXPIRE", await client.expire(a, 100), 1);
    expectLeft("TTL after EXPIRE", since, await client.ttl(a), 100);
    expect("EXPIRE NX and GT", [await client.expire(a, 50, "NX"), await client.expire(a, 500, "GT")], [0, 1]);
    expect("PERSIST", [await client.persist(a), await client.persist(a)], [1, 0]);
    expect("EXPIREAT", [await client.expireat(a, 4102444800), await client.expiretime(a)], [1, 4102444800]);
    expect("PEXPIREAT", [await client.pexpireat(a, 4102444800123), await client.pexpiretime(a)], [1, 4102444800123]);
    expect("SET KEEPTTL", [await client.set(a, 2, "KEEPTTL"), await client.expiretime(a)], ["OK", 4102444800]);
    expect("GETEX", [await client.getex(a, "PERSIST"), await client.ttl(a)], ["2", -1]);
    since = performance.now();
    expect("SETEX", [await client.setex(b, 100, "b"), await client.psetex(b, 90_000, "c")], ["OK", "OK"]);
    expectLeft("PTTL after PSETEX", since, await client.pttl(b), 90_000, 1);
    expect("EXPIRE in the past", [await client.pexpire(b, -1), await client.exists(b)], [1, 0]);
    since = performance.now();
    await client.set(a, "short", "PX", 30);
    while ((await client.get(a)) !== null) {
      const left = await client.pttl(a);
      expect("PTTL of what is there", left === -2 || (left >= 0 && left <= 30), true);
    }
    expectLeft("What is gone", since, 0, 30, 1);
  },

  async pipelines(tag) {
    const spread = Array.from({ length: 50 }, (_, number) => `${tag.slice(1, -1)}:${number}`);
    const sets = spread.map((name) => client.set(name, name));
    // When a node is lost, each command is sent again by itself: one to the same key may overtake it.
    if (isCluster) await Promise.all(sets);
    const writes = [...sets, ...spread.map((name) => client.append(name, "!"))];
    expect("100 writes at once", await Promise.all(writes), [...sets.map(() => "OK"), ...spread.map((name) => name.length + 1)]);
    // Not beside the writes: what a node sends on to another comes behind what it answers itself.
    const reads = spread.map((name) => client.get(name));
    expect("50 reads at once", await Promise.all(reads), spread.map((name) => `${name}!`));
    const n = `${tag}n`;
    const replies = await client.pipeline().incr(n).append(n, "x").incr(n).set(n, 5).incr(n).exec();
    const [first, second, third, ...last] = replies.map(([error, reply]) => error?.message ?? reply);
    expect("an error in the midst", [first, second, last], [1, 2, ["OK", 6]]);
    expect("the error", third, "ERR value is not an integer or out of range");
  },

  async transactions(tag) {
    const [a, b] = [`${tag}a`, `${tag}b`];
    const answers = async (multi) => (await multi.exec())?.map(([, reply]) => reply) ?? null;
    expect("MULTI EXEC", await answers(client.multi().set(a, 1).incr(a).mget(a, b)), ["OK", 2, ["2", null]]);
    // A transaction over several round trips has a connection of its own, to the node that has the key.
    const owner = isCluster ? await ownerOf(a) : client;
    const own = owner.duplicate();
    await own.watch(a);
    expect("WATCH of what stays", await answers(own.multi().incr(a)), [3]);
    await own.watch(a);
    await client.set(a, "changed");
    expect("WATCH of what changed", [await answers(own.multi().set(a, "lost")), await client.get(a)], [null, "changed"]);
    await own.multi({ pipeline: false });
    expect("queued", await own.set(a, "lost"), "QUEUED");
    expect("DISCARD", [await own.discard(), await own.get(a)], ["OK", "changed"]);
    await own.quit();
  },

  async rights(tag) {
    expect("GET of what may be read", await client.get("public"), null);
    await refused("No permissions to access a key", () => client.set("public", "1"));
    await refused("User app has no permissions to run the 'restore' command", () => client.restore(tag, 0, "x"));
  },

  async refusals(tag) {
    const a = `${tag}a`;
    await refused("unknown command 'NOSUCH'", () => node().call("NOSUCH", a));
    await refused("wrong number of arguments for 'get' command", () => node().call("GET"));
    await refused("syntax error", () => client.set(a, 1, "EX", 1, "PX", 1));
    await refused("invalid expire time in 'set' command", () => client.set(a, 1, "EX", 0));
    await refused("bit offset is not an integer or out of range", () => client.setbit(a, -1, 1));
  },

  async cluster() {
    expect("CLUSTER KEYSLOT", await client.cluster("KEYSLOT", "foo"), 12182);
    // It is not while the leader of some slots is elected.
    await comesTo("CLUSTER INFO", async () => (await client.cluster("INFO")).startsWith("cluster_state:ok\r\n"), true);
    expect("CLUSTER NODES", (await client.cluster("NODES")).trim().split("\n").length, 3);
    const slots = await client.cluster("SLOTS");
    expect("CLUSTER SLOTS", slots.reduce((sum, [first, last]) => sum + last - first + 1, 0), 16384);
    await refused("CROSSSLOT Keys in request don't hash to the same slot", () => node().mget("a", "b"));
  },
};

/** A client of the node that has a key. */
async function ownerOf(key) {
  const slot = await client.cluster("KEYSLOT", key);
  const [, , [ownerHost, ownerPort]] = (await client.cluster("SLOTS")).find(
    ([first, last]) => first <= slot && slot <= last,
  );
  return client.nodes("master").find(({ options }) => options.host === ownerHost && options.port === ownerPort);
}

converse(families, { client, once, openSession }).finally(() => client.disconnect());
