#!/usr/bin/env python3
"""Imports every type from each of these servers in every way, and expects each key to be equal or named.

tests/system/migration/versions_check.py SUNSTAR REDIS-SERVER... [--only WAY...]
"""

import argparse
import ast
import random
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import RedisError, check, wait_for
from run import DAY_MS, EXPIRY_TOLERANCE_MS, collection, exported, fence, random_writes, write_until_fenced
from servers import HOST, Import, Lab

LONG = "x" * 100
PAGE = random.Random(0).randbytes(5 << 19)
DATE_MS = 4_102_444_800_123
KEYS = 200
DATABASES = (0, 3)

EVERYWHERE = f"""
SET string:plain hello; SET string:8 -7; SET string:32 -70000; SET string:lzf {"abc" * 100}; SETBIT string:bits 9000 1;
SET string:expires soon PXAT {DATE_MS}; PFADD string:sketch a b c; GEOADD zset:places 13.4 52.5 Berlin;
RPUSH list:small 1 b; RPUSH list:large {" ".join([LONG] * 200)}; PEXPIREAT list:small {DATE_MS};
SADD set:numbers 1 2; SADD set:small a b; SADD set:large a {LONG};
ZADD zset:small 1 a; ZADD zset:large 1.5 a inf {LONG}; HSET hash:small a 1; HSET hash:large a {LONG};
XADD stream:plain 1-1 a 1; XADD stream:plain 2-1 b 2; XADD stream:plain 3-1 a 3; XDEL stream:plain 2-1;
XADD stream:empty MAXLEN 0 5-5 a 1; XADD stream:trimmed 1-1 a 1; XADD stream:trimmed MAXLEN ~ 0 LIMIT 9 2-1 a 1;
XADD stream:groups 1-1 a 1; XGROUP CREATE stream:groups g 0; XREADGROUP GROUP g reader STREAMS stream:groups >;
SORT list:large ALPHA LIMIT 0 2 STORE list:sorted; SET string:moved 1; MOVE string:moved 3;
HINCRBYFLOAT hash:small b 0.5
"""

# A server runs those that it knows. Only keys named `lacking:…` may be skipped.
WHERE_KNOWN = f"""
HSETEX hash:expiring PXAT {DATE_MS} FIELDS 1 a 1; HSET hash:renewed a {LONG};
HPEXPIREAT hash:renewed {DATE_MS} FIELDS 1 a; ARSET lacking:array 5 a;
MSETEX 2 string:one 1 string:two 2 EX 9000; SET string:if 1; SET string:if 2 IFEQ 1;
SET string:gone 1; DELEX string:gone IFEQ 1; DELIFEQ string:gone 1; HSET hash:taken a 1 b 2;
HGETDEL hash:taken FIELDS 1 a; INCREX string:counted EX 9000; XADD stream:new KEEPREF 1-1 a 1; XADD stream:new 2-1 a 1;
XDELEX stream:new ACKED IDS 1 2-1; XADD stream:once IDMP producer 1 * a 1; XADD stream:once IDMP producer 1 * a 1;
XCFGSET stream:once IDMP-MAXSIZE 9; HSETEX hash:set FIELDS 1 a 1
"""


def library(name, result):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"


def fill(redis):
    redis("FLUSHALL")
    redis.script(EVERYWHERE)
    redis.pipeline([line.split() for line in WHERE_KNOWN.split(";")])
    redis("MSET", "", "empty", "k" * (60 << 10), "long", "lacking:" + "k" * (60 << 10), "too long")
    redis.pipeline([["SET", "string:page", PAGE], ["RPUSH", "list:pages", PAGE, PAGE], ["LPOP", "list:pages"]])
    for name in ("kept", "changed", "deleted"):
        redis("FUNCTION", "LOAD", "REPLACE", library(name, 1))
    return redis


def change(redis):
    """Writes after the copy or the base, to every type."""
    rng = random.Random(1)
    redis.pipeline([command for _ in range(1_000) for command in random_writes(rng, KEYS)])
    redis.script("XADD stream:plain 4-1 a 4; RENAME stream:groups stream:renamed; PERSIST list:small; DEL set:small")
    redis.script("SELECT 3; APPEND string:moved 2; SELECT 0; FUNCTION DELETE deleted")
    redis("FUNCTION", "LOAD", "REPLACE", library("changed", 2))


def content(server, key):
    kind = server("TYPE", key)
    if kind == "stream":
        groups = [(row[:8], server("XPENDING", key, row[1])) for row in server("XINFO", "GROUPS", key)]
        return server("XRANGE", key, "-", "+"), groups
    if kind == "hash":
        # Redis 7.2 has no deadlines.
        (dates,) = server.pipeline([["HPEXPIRETIME", key, "FIELDS", 1, "a"]])
        return collection(server, key), -1 if isinstance(dates, RedisError) else max(-1, *dates)
    if kind == "string" and server("GETRANGE", key, 0, 3) == b"HYLL":
        value = server("GET", key)
        return value[:8] + value[16:]
    return server("GET", key) if kind == "string" else collection(server, key)


def libraries(server):
    return sorted(fields[-1] for fields in server("FUNCTION", "LIST", "WITHCODE"))


def compare(source, copy, named=()):
    for database in reversed(DATABASES):
        source("SELECT", database)
        copy("SELECT", database)
        held, arrived = set(source("KEYS", "*")), set(copy("KEYS", "*"))
        check(held and arrived <= held, f"keys that the source lacks: {arrived - held}")
        for key in held - arrived:
            check(key in named and key.startswith(b"lacking:"), f"{key} is missing")
        for key in arrived:
            check(content(copy, key) == content(source, key), f"{key} differs")
            check(abs(copy("PEXPIRETIME", key) - source("PEXPIRETIME", key)) <= EXPIRY_TOLERANCE_MS, f"expiry of {key}")
    check(libraries(copy) == libraries(source), "the function libraries differ")


class Attempt(Import):
    """An import into an emptied target, which lists what it skips."""

    def __init__(self, lab, source, *flags):
        self.target, self.list = lab.target, lab.folder / f"skipped-{next(lab.imports)}"
        self.target("FUNCTION", "FLUSH")
        super().__init__(lab, source, self.target, "--flush", "--skip-unsupported", "--skipped-file", self.list, *flags)

    def copies(self):
        return self.process.log.read_text().count("copying all keys")

    def ends_equal_to(self, redis):
        report = self.end()
        named = {ast.literal_eval("b" + line.split("\t")[1]) for line in self.list.read_text().splitlines()}
        check(all(key.startswith(b"lacking:") for key in named), report)
        compare(redis, self.target, named)
        return report


def file(lab, options):
    redis = fill(lab.redis())
    redis("SAVE")
    Attempt(lab, lab.folder / f"{redis.port}.rdb").ends_equal_to(redis)
    flags = ["--for-valkey"] if b"valkey_version" in redis("INFO", "server") else []
    compare(lab.target, exported(lab, lab.target, options, *flags))


def payloads(lab, _):
    redis = fill(lab.redis())
    for key in redis("KEYS", "*"):
        (reply,) = lab.target.pipeline([["RESTORE", key, 0, redis("DUMP", key), "REPLACE"]])
        if isinstance(reply, RedisError):
            is_named = any(it in str(reply) for it in ("the type", "the key"))
            check(key.startswith(b"lacking:") and is_named, f"{key}: {reply}")
        elif b"valkey_version" in redis("INFO", "server") and key in (b"hash:expiring", b"hash:renewed"):
            # The payload of such a hash has Redis' form, which Valkey does not read.
            check(content(redis, key) == content(lab.target, key), f"{key} differs")
        else:
            redis("RESTORE", "back", 0, lab.target("DUMP", key), "REPLACE")
            check(content(redis, key) == content(lab.target, key) == content(redis, "back"), f"{key} differs")
    lab.target("FUNCTION", "RESTORE", redis("FUNCTION", "DUMP"), "FLUSH")
    check(libraries(lab.target) == libraries(redis), "the function libraries differ")


def boundary(lab, _):
    """Redis 8.8 encodes listpack entries of these sizes differently from other versions."""
    redis = lab.redis("--hash-max-listpack-value", 1 << 22)
    for size in (16_378, 2_097_146):
        redis("HSET", f"hash:{size}", "a", "x" * size, "b", 1)
        redis.pipeline([["XADD", f"stream:{size}", "*", "a", value] for value in ("x" * size, "y")])
    redis("SELECT", 3)
    redis("SET", "elsewhere", 1)
    redis("SAVE")
    Attempt(lab, lab.folder / f"{redis.port}.rdb").ends_equal_to(redis)


def logs(lab, _):
    """Without a base, and with one of each kind."""
    settings = ["--appendonly", "yes", "--aof-timestamp-enabled", "yes", "--appendfilename", "my log"]
    redis = lab.redis(*settings, "--auto-aof-rewrite-percentage", 0)
    for preamble in (None, "yes", "no"):
        fill(redis)
        redis.script("SET string:renewed 1 PX 2000")
        if preamble:
            redis.script(f"CONFIG SET aof-use-rdb-preamble {preamble}; BGREWRITEAOF")
        redis.script(f"APPEND string:renewed 2; PEXPIRE string:renewed {DAY_MS}; SET due 1 PX 2000")
        wait_for("the rewrite ends", lambda: redis.info("aof_rewrite_in_progress") == "0")
        change(redis)
        redis.script("SWAPDB 0 3")
        wait_for("the first expiry passes", lambda: redis("SELECT", 3) and not redis("EXISTS", "due"))
        redis("SELECT", 0)
        Attempt(lab, lab.folder / "appendonlydir").ends_equal_to(redis)


def switch_under_writes(job, primary):
    change(primary)
    writer = ThreadPoolExecutor().submit(write_until_fenced, primary.port, KEYS, 2)
    job.await_that("writes arrive", lambda: job.target("DBSIZE") > 2 * KEYS)
    fence([primary])
    writer.result()
    check(job.ends_equal_to(primary)["fenced"], "the fence was not seen")
    primary("CONFIG", "SET", "min-replicas-to-write", 0)


def live(lab, _):
    redis = fill(lab.redis())
    switch_under_writes(Attempt(lab, redis.url).caught_up(), redis)


def replica(lab, _):
    primary = lab.redis()
    redis = lab.redis("--replicaof", HOST, primary.port)
    wait_for("the replica follows", lambda: redis.info("master_link_status") == "up")
    for flags in ([], ["--scan"]):
        # The replica passes its stream on as it is, so this SELECT is not repeated.
        fill(primary).script("SELECT 3; SET string:before 1; WAIT 1 0")
        job = Attempt(lab, redis.url, *flags).caught_up()
        primary.script("SET string:after 1; SELECT 0")
        change(primary)
        redis.process.send_signal(signal.SIGSTOP)
        primary("INCR", "string:late")
        fence([primary])
        redis.process.send_signal(signal.SIGCONT)
        check(job.ends_equal_to(primary)["fenced"], "the fence was not seen")
        primary("CONFIG", "SET", "min-replicas-to-write", 0)

    job = Attempt(lab, redis.url).caught_up()
    primary("INCR", "string:late")
    written = primary("GET", "string:late")
    wait_for("the replica has it", lambda: redis("SELECT", 0) and redis("GET", "string:late") == written)
    primary.process.kill()
    job.await_that("it notices", lambda: "out of reach" in job.process.log.read_text())
    job.process.send_signal(signal.SIGUSR1)
    job.ends_equal_to(redis)


def hosted(lab, _):
    redis = fill(lab.redis("--rename-command", "PSYNC", "", "--notify-keyspace-events", "EAm"))
    # The rights that the manual lists.
    redis.script("ACL SETUSER mover on >secret ~* &__key*__:* +@read +info +select +config|get +cluster|nodes "
                 "+psubscribe +function|list")
    url = redis.url.replace("//", "//mover:secret@")
    job = Attempt(lab, redis.url).caught_up()
    switch_under_writes(job, redis)
    check(job.copies() == 1, "the events were not relied on")

    # Vector sets, where the server has them, cause no events.
    job = Attempt(lab, url).caught_up()
    redis.pipeline([["VADD", "lacking:vectors", "VALUES", 2, 1, 2, "e"]])
    job.process.send_signal(signal.SIGUSR1)
    job.ends_equal_to(redis)

    job = Attempt(lab, url).caught_up()
    job.process.send_signal(signal.SIGSTOP)
    redis.script("CLIENT KILL TYPE pubsub; DEL string:plain")
    job.process.send_signal(signal.SIGCONT)
    job.await_that("it copies again", lambda: job.copies() == 2 and not job.target("EXISTS", "string:plain"))
    fill(redis)
    fence([redis])
    job.ends_equal_to(redis)
    redis("CONFIG", "SET", "min-replicas-to-write", 0)

    redis.script("ACL SETUSER mover +@all allchannels -@dangerous")
    for events, flags, copies in (("KA", ["--trust-events"], 1), ("", [], 2)):
        fill(redis)("CONFIG", "SET", "notify-keyspace-events", events)
        job = Attempt(lab, url, *flags).caught_up()
        change(redis)
        job.process.send_signal(signal.SIGUSR1)
        check(job.ends_equal_to(redis)["fenced"] is False and job.copies() == copies, f"{job.copies()} copies")


def hosted_cluster(lab, _):
    *primaries, seed = lab.redis_cluster("--rename-command", "PSYNC", "", "--notify-keyspace-events", "EA")
    job = Attempt(lab, seed.url).caught_up()
    for node in primaries:
        node.pipeline([["INCR", number] for number in range(KEYS)])
        node("FUNCTION", "LOAD", library("kept", 1))
    fence(primaries)
    check(job.end()["libraries"] == 1 and lab.target("MGET", *range(KEYS)) == [b"1"] * KEYS, "keys differ")


def main():
    ways = {way.__name__: way for way in (file, payloads, boundary, logs, live, replica, hosted, hosted_cluster)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the sunstar program")
    parser.add_argument("redis", nargs="+", help="redis-server or valkey-server programs")
    parser.add_argument("--only", nargs="+", choices=ways, default=ways)
    options = parser.parse_args()
    for program in options.redis:
        for name in options.only:
            print(program, name, flush=True)
            with Lab(options.sunstar, program) as lab:
                lab.target = lab.sunstar()
                ways[name](lab, options)
    print("all passed")


if __name__ == "__main__":
    main()
