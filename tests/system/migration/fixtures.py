#!/usr/bin/env python3
"""Has a server write a fixture for src/rdb, with every encoding that it knows.

    tests/system/migration/fixtures.py REDIS-SERVER FILE [SETTING...]

Each key is named after its type. The committed files used these settings:

    redis-6.2.rdb   --maxmemory-policy allkeys-lru
    redis-7.0.rdb
    redis-7.4.rdb   --cluster-enabled yes
    redis-8.6.rdb
    redis-8.8.rdb
    valkey-9.rdb    --maxmemory-policy allkeys-lfu
"""

import shutil
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import wait_for
from servers import Lab

LONG = "x" * 100
DATE_MS = 4_102_444_800_123

EVERYWHERE = f"""
SET string:plain hello; SET string:8 -7; SET string:16 3000; SET string:32 -70000; SET string:lzf {"abc" * 100};
SET string:expires soon; PEXPIREAT string:expires {DATE_MS};
RPUSH list:a 1 b; SADD set:numbers 1 2; SADD set:small a b; SADD set:large a {LONG};
ZADD zset:small 1 a; ZADD zset:large 1.5 a inf {LONG}; HSET hash:small a 1; HSET hash:large a {LONG};
HSET hash:small-expiring a 1 b 2; HSET hash:large-expiring a {LONG} b 2;
XADD stream:a 1-1 a 1; XADD stream:a 2-1 a 2; XGROUP CREATE stream:a group 0;
XREADGROUP GROUP group reader COUNT 1 STREAMS stream:a >; SET string:elsewhere 1
"""

WHERE_KNOWN = [
    ["HPEXPIREAT", "hash:small-expiring", DATE_MS, "FIELDS", 1, "a"],
    ["HPEXPIREAT", "hash:large-expiring", DATE_MS, "FIELDS", 1, "a"],
    ["FUNCTION", "LOAD", "#!lua name=library\nredis.register_function('one', function() return 1 end)"],
    ["MOVE", "string:elsewhere", 3],
]


def main(program, path, *settings):
    with Lab(None, program) as lab:
        redis = lab.redis(*settings)
        if redis.info("cluster_enabled") == "1":
            redis("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_for("the cluster forms", lambda: redis("GET", "a") is None)
        redis.script(EVERYWHERE)
        print(redis.pipeline(WHERE_KNOWN))
        redis("SAVE")
        shutil.copy(lab.folder / f"{redis.port}.rdb", path)


if __name__ == "__main__":
    main(*sys.argv[1:])
