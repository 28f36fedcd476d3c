// rate-limiter-flexible: of concurrent requests, exactly the limit gets through.

const assert = require("node:assert/strict");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { connect, repeat } = require("./rounds");

const limiter = new RateLimiterRedis({ storeClient: connect(), points: 5, duration: 3600 });

repeat(async (number) => {
  const outcomes = await Promise.allSettled(Array.from({ length: 8 }, () => limiter.consume(number)));
  assert.deepEqual(outcomes.flatMap((it) => it.value?.remainingPoints ?? []).sort(), [0, 1, 2, 3, 4]);
  assert.equal((await limiter.get(number)).consumedPoints, 8);
  assert.equal(await limiter.delete(number), true);
});
