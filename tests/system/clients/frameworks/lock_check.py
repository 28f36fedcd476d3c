"""redis-py's Lock: threads change a counter by GET and SET, which only the lock keeps apart."""

from concurrent.futures import ThreadPoolExecutor

import redis

from rounds import PATIENCE_S, URL, expect, repeat

client = redis.Redis.from_url(URL)
THREADS = 3


def increment(number):
    with client.lock(f"lock:{number}", timeout=PATIENCE_S, sleep=0.005, blocking_timeout=PATIENCE_S) as lock:
        count = int(client.get(f"count:{number}") or 0)
        expect((lock.extend(1), lock.reacquire(), lock.owned()), (True, True, True))
        client.set(f"count:{number}", count + 1)


def one_round(number):
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(increment, [number] * THREADS))
    expect((int(client.getdel(f"count:{number}")), client.exists(f"lock:{number}")), (THREADS, 0))


repeat(one_round)
