"use strict";
// What the programs for Node.js have in common: orders on standard input, one a line, an answer to each.
//
//     check.js plain|cluster HOST:PORT
//
//     FAMILY NUMBER            the commands of a family, on keys that hold the number
//     count KEY TIMES once     so many INCRs of the key, each exactly once
//     count KEY TIMES plain    the same as the library does it by itself
//
// The answer is a line: `right`, and what else there is to say; `wrong` and what a server of Redis would have
// answered instead; or `broken` and the library's exception.

const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { isDeepStrictEqual } = require("node:util");

/** An answer that Redis would not have given. */
class Wrong extends Error {}

function expect(what, found, wanted) {
  // Some libraries answer with objects that have no prototype.
  const plain = (value) => (value && typeof value === "object" ? JSON.parse(JSON.stringify(value)) : value);
  if (!isDeepStrictEqual(plain(found), plain(wanted))) {
    throw new Wrong(`${what}: ${JSON.stringify(found)} instead of ${JSON.stringify(wanted)}`);
  }
}

/** What is left of a lifetime that was set after `since`: all but the time that has passed, to the nearest unit. */
function expectLeft(what, since, left, lifetime, unitMs = 1000) {
  // Clocks are read in whole milliseconds, once for each of the two commands.
  const passedMs = performance.now() - since + 2;
  const least = Math.round(lifetime - passedMs / unitMs);
  if (!(least <= left && left <= lifetime)) throw new Wrong(`${what}: ${left} instead of ${least} to ${lifetime}`);
}

/** What is asked for is answered within ten seconds. */
async function comesTo(what, ask, wanted) {
  const deadline = Date.now() + 10_000;
  let found = await ask();
  while (!isDeepStrictEqual(found, wanted) && Date.now() < deadline) {
    await sleep(10);
    found = await ask();
  }
  expect(what, found, wanted);
}

/** What is done is refused with these words. */
async function refused(words, action) {
  let answer;
  try {
    answer = await action();
  } catch (error) {
    if (!error.message.includes(words)) throw error;
    return;
  }
  throw new Wrong(`${JSON.stringify(answer)} instead of '${words}'`);
}

/** Increments a key so many times: what it holds then, and, without `once`, the errors there were. */
async function count({ client, once, openSession }, key, times, way) {
  if (way === "once") {
    const session = await openSession();
    for (let sequence = 1; sequence <= times; sequence++) {
      expect("ONCE … INCR", await once(key, session, sequence, "INCR", key), sequence);
    }
    return client.get(key);
  }
  let errors = 0;
  for (let sequence = 1; sequence <= times; sequence++) await client.incr(key).catch(() => errors++);
  return `${await client.get(key)}, ${errors} errors`;
}

/** Carries out all orders. `counting`: what `count` needs. */
async function converse(families, counting) {
  const say = (...words) => console.log(words.join(" ").replaceAll("\n", "\\n"));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [order, ...rest] = line.split(" ");
    try {
      if (order === "count") {
        const [key, times, way] = rest;
        say("right", await count(counting, key, Number(times), way));
      } else {
        await families[order](`{${order}:${rest[0]}}`);
        say("right");
      }
    } catch (error) {
      say(error instanceof Wrong ? "wrong" : "broken", error instanceof Wrong ? error.message : error);
    }
  }
}

module.exports = { comesTo, converse, expect, expectLeft, refused };
