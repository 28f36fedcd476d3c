"""Django's own cache backend, in a numbered database."""

import redis
from django.conf import settings
from django.core.cache import cache

from rounds import URL, expect, repeat

settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}})
database_0 = redis.Redis.from_url(URL.rsplit("/", 1)[0])


def one_round(number):
    values = {f"user:{at}": {"round": number, "name": f"Zoë {at}"} for at in range(20)}
    database_0.set(":1:user:0", number)
    expect(cache.set_many(values, timeout=300), [])
    expect(cache.get_many([*values, "absent"]), values)
    expect((cache.add(f"n:{number}", 1), cache.add(f"n:{number}", 5), cache.incr(f"n:{number}")), (True, False, 2))
    expect((cache.touch("user:1", 600), cache.touch("absent")), (True, False))
    cache.delete_many(list(values)[1:])
    expect(list(cache.get_many(values)), ["user:0"])
    if number % 10 == 0:
        cache.clear()
        expect(cache.get("user:0"), None)
    expect(int(database_0.get(":1:user:0")), number)


repeat(one_round)
