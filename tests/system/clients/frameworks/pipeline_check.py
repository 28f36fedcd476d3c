"""redis-py's pipeline(), which is MULTI over any keys. With one group, a reader never sees half of a transfer."""

from concurrent.futures import ThreadPoolExecutor

import redis

from rounds import HAS_ONE_GROUP, URL, expect, repeat

client = redis.Redis.from_url(URL, decode_responses=True)


def one_round(number):
    giver, taker, log = (f"{name}:{number}" for name in ("giver", "taker", "log"))

    def transfer(amount):
        return client.pipeline().decrby(giver, amount).incrby(taker, amount).rpush(log, amount).execute()

    def watched_transfer(pipeline):
        left = int(pipeline.get(giver))
        pipeline.multi()
        pipeline.set(giver, 0).incrby(taker, left)

    client.mset({giver: 100, taker: 0})
    with ThreadPoolExecutor(1) as pool:
        transfers = pool.map(transfer, [1, 2, 3])
        sums = {sum(map(int, client.pipeline().get(giver).get(taker).execute())) for _ in range(4)}
        expect(list(transfers), [[99, 1, 1], [97, 3, 2], [94, 6, 3]])
    if HAS_ONE_GROUP:
        expect(sums, {100})
    expect(client.transaction(watched_transfer, giver), [True, 100])
    expect(client.delete(giver, taker, log), 3)


repeat(one_round)
