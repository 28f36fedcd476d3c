"""redis-py's `Sentinel`, with its default settings."""

from attempts import PASSWORD, SENTINELS, repeat
from redis.sentinel import Sentinel

master = Sentinel(SENTINELS).master_for("mymaster", password=PASSWORD)


def one_round():
    count = master.incr("redis-py")
    assert int(master.get("redis-py")) == count


repeat(one_round)
