#!/usr/bin/env python3
"""Moves data from real Redis servers to Sunstar and back, and compares every key, value and expiry.

Needs Python 3, openssl, and Redis 7 or Valkey built with TLS.
"""

import argparse
import random
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, RedisError, check, encode
from servers import HOST, Import, Lab, free_port

DEBUGGABLE = ("--enable-debug-command", "yes")
DAY_MS = 86_400_000
MIB = 1 << 20
# Sunstar keeps lifetimes, and turns them into dates by its nodes' clocks.
EXPIRY_TOLERANCE_MS = 500


def random_writes(rng, keys):
    """A few commands. Most depend on the key's earlier value, so a lost or repeated one shows."""
    key, other = (f"key:{rng.randrange(keys)}" for _ in range(2))
    counter, number = f"counter:{rng.randrange(100)}", rng.randrange(1 << 30)
    choices = [
        f"SET {key} {number}", f"SET new:{number} x PX {DAY_MS + number}", f"APPEND {key} {number}", f"INCR {counter}",
        f"INCRBYFLOAT float:{counter} 0.1", f"PEXPIRE {key} {DAY_MS + number}", f"PERSIST {key}", f"GETDEL {key}",
        f"MSET {key} {number} {other} x", f"RENAME {key} renamed:{number}", f"COPY {key} {other} REPLACE",
        f"BITOP XOR {key} {key} {other}", f"SETRANGE {key} 3 {number}", f"PFADD log:{counter} {number}",
        f"MULTI;INCR {counter};APPEND {key} t;EXEC", f"EVAL redis.call('append',KEYS[1],'s') 1 {key}",
        f"RPUSH list:{counter} {number} x", f"LPOP list:{counter} 3", f"HINCRBY hash:{counter} {number % 9} 1",
        f"SADD set:{counter} {number % 50} x", f"SPOP set:{counter}", f"ZINCRBY zset:{counter} 0.1 {number % 9}",
    ]
    return [line.split() for line in rng.choice(choices).split(";")]


def write_until_fenced(port, keys, seed):
    """In a cluster, each node gets commands for all slots and executes its own."""
    client, rng = Client(HOST, port), random.Random(seed)
    while True:
        replies = client.pipeline([command for _ in range(100) for command in random_writes(rng, keys)])
        if any(isinstance(reply, RedisError) and "NOREPLICAS" in str(reply) for reply in replies):
            return
        time.sleep(0.01)


def fence(nodes):
    for node in nodes:
        node("CONFIG", "SET", "min-replicas-to-write", 999)


def string_keys(server):
    """Batches of keys, each encoded as an argument. No key here contains a line break."""
    cursor = None
    while cursor != b"0":
        lines = server.raw(encode(["SCAN", cursor or 0, "COUNT", 2_000, "TYPE", "string"])).split(b"\r\n")
        cursor = lines[2]
        yield [b"%s\r\n%s\r\n" % pair for pair in zip(lines[4::2], lines[5::2])]


def collection(server, key):
    """A key's type and elements, in an order that does not depend on the server."""
    kind = server("TYPE", key)
    if kind in ("list", "set"):
        return kind, server("LRANGE", key, 0, -1) if kind == "list" else sorted(server("SMEMBERS", key))
    flat = server("HGETALL", key) if kind == "hash" else server("ZRANGE", key, 0, -1, "WITHSCORES")
    return kind, dict(zip(flat[::2], map(bytes if kind == "hash" else float, flat[1::2])))


def compare_collections(source, copies):
    """Their keys begin with the names of their types."""
    keys = [key for kind in ("list", "set", "hash", "zset") for key in source("KEYS", f"{kind}:*")]
    for key in keys:
        for copy in copies:
            check(collection(copy, key) == collection(source, key), f"{key} differs")
            check(abs(copy("PEXPIRETIME", key) - source("PEXPIRETIME", key)) <= EXPIRY_TOLERANCE_MS, key)
    return len(keys)


def fill_collections(server, name, elements):
    """Makes one of each type, and returns their keys."""
    pairs = [word for number, element in enumerate(elements) for word in (number / 7, element)]
    rows = [("RPUSH", "list", elements), ("SADD", "set", elements), ("HSET", "hash", pairs), ("ZADD", "zset", pairs)]
    for command, kind, words in rows:
        server(command, f"{kind}:{name}", *words)
    return [f"{kind}:{name}" for _, kind, _ in rows]


def compare(sources, *copies):
    """Checks that each copy has exactly the keys of the sources, and returns their number."""
    count = 0
    for source in sources:
        count += compare_collections(source, copies)
        for keys in string_keys(source):
            gets = b"*2\r\n$3\r\nGET\r\n".join([b"", *keys])
            dates = b"*2\r\n$11\r\nPEXPIRETIME\r\n".join([b"", *keys])
            values, expiries = source.raw(gets), source.raw(dates).split()
            for copy in copies:
                check(copy.raw(gets) == values, f"values differ among {len(keys)} keys from {keys[:1]} on")
                for key, ours, theirs in zip(keys, copy.raw(dates).split(), expiries, strict=True):
                    if ours != theirs:
                        check(abs(int(ours[1:]) - int(theirs[1:])) <= EXPIRY_TOLERANCE_MS, (key, ours, theirs))
            count += len(keys)
    sizes = [copy("DBSIZE") for copy in copies]
    check(sizes == [count] * len(copies), f"{sizes} keys instead of {count}")
    return count


def exported(lab, sunstar, options, *flags):
    """A Redis that has loaded an export."""
    subprocess.run([options.sunstar, "export", lab.folder / "back.rdb", "--admin-addr", sunstar.nodes[0].admin,
                    *flags], check=True, stdout=subprocess.DEVNULL)
    return lab.redis("--dbfilename", "back.rdb")


def take_over(lab, primaries, options):
    """Imports under writes, switches, exports into another Redis, and compares all three."""
    sunstar, pool = lab.sunstar(options.nodes), ThreadPoolExecutor()
    writers = [pool.submit(write_until_fenced, node.port, options.keys, seed) for seed, node in enumerate(primaries)]
    started = time.monotonic()
    job = Import(lab, primaries[0].url, sunstar).caught_up()
    print(f"  caught up in {time.monotonic() - started:.1f} s with {job.peak_mib()} MiB")
    if options.nodes >= 3:
        sunstar.nodes[-1].kill()
    offset = int(primaries[0].info("master_repl_offset"))
    job.await_that("writes go on", lambda: int(primaries[0].info("master_repl_offset")) > offset + 200_000)
    started = time.monotonic()
    fence(primaries)
    report = job.end()
    print(f"  switched in {time.monotonic() - started:.2f} s, after {report['changes']} writes")
    check(report["fenced"] and report["changes"] > 0 and not report["skipped"], report)
    for writer in writers:
        writer.result()
    started = time.monotonic()
    back = exported(lab, sunstar, options)
    print(f"  exported and loaded in {time.monotonic() - started:.1f} s")
    count = compare(primaries, sunstar, back)
    print(f"  {count} keys are equal in Redis, in Sunstar, and in a Redis that loaded the export")


def single(lab, options):
    redis = lab.redis(*DEBUGGABLE)
    redis("DEBUG", "POPULATE", options.keys)
    for key in fill_collections(redis, "large", range(20_000)):
        redis("PEXPIRE", key, DAY_MS)
    take_over(lab, [redis], options)


def cluster(lab, options):
    *primaries, replica = lab.redis_cluster()
    for first in range(0, options.keys, 5_000):
        request = b"".join(encode(["SET", f"key:{number}", number]) for number in range(first, first + 5_000))
        for node in primaries:
            node.raw(request)
    take_over(lab, primaries, options)

    for node in primaries:
        node.script("CONFIG SET min-replicas-to-write 0; FLUSHALL")
    sunstar = lab.sunstar()
    job = Import(lab, replica.url, sunstar).caught_up()
    primaries[0]("CLUSTER", "SETSLOT", 7, "MIGRATING", primaries[1]("CLUSTER", "MYID"))
    job.end("slots are moving")
    Import(lab, replica.url, sunstar).end("slots are moving")
    primaries[0]("CLUSTER", "SETSLOT", 7, "STABLE")

    primaries[0]("SET", "b", "flushed")
    primaries[2]("SET", "a", "stays")
    job = Import(lab, replica.url, sunstar).caught_up()
    primaries[0]("FLUSHALL")
    job.await_that("a flush of one primary arrives", lambda: sunstar("KEYS", "*") == [b"a"])
    replica("CLUSTER", "FAILOVER", "TAKEOVER")
    job.end("import again with --flush")


def interruptions(lab, _):
    redis, sunstar = lab.redis("--repl-diskless-sync", "no", "--repl-backlog-size", "16kb"), lab.sunstar()
    redis.script("SET flushed 1; SET count 5")
    job = Import(lab, redis.url, sunstar).caught_up()

    def settle():
        mark = redis("INCR", "mark")
        job.await_that("the writes arrive", lambda: int(sunstar("GET", "mark") or 0) == mark)

    redis.script("FLUSHALL; INCR count; SET stale 1; CLIENT KILL TYPE replica; INCR count")
    settle()
    redis.script("CLIENT KILL TYPE normal; INCR count")
    settle()
    check((redis.info("sync_full"), redis.info("sync_partial_ok")) == ("1", "2"), "the stream was not resumed")

    # A renewal reaches the target only after the key has expired there.
    redis.script("SET session a PX 3000")
    settle()
    job.process.send_signal(signal.SIGSTOP)
    redis.script(f"PEXPIRE session {DAY_MS}; APPEND session b")
    job.await_that("the key expires", lambda: sunstar("GET", "session") is None)
    job.process.send_signal(signal.SIGCONT)
    settle()
    settle()
    compare([redis], sunstar)

    job.process.send_signal(signal.SIGSTOP)
    redis.script("CLIENT KILL TYPE replica; DEL stale")
    redis.pipeline([["SET", "filler", "x" * 1_000]] * 500)
    job.process.send_signal(signal.SIGUSR1)
    job.process.send_signal(signal.SIGCONT)
    check(job.end()["fenced"] is False and redis.info("sync_full") == "2", "no second snapshot")
    compare([redis], sunstar)

    Import(lab, redis.url, sunstar).end("the target already has keys")
    job = Import(lab, redis.url, sunstar, "--flush").caught_up()
    redis("SWAPDB", 0, 1)
    job.end("SWAPDB")


def unsupported(lab, _):
    redis, sunstar = lab.redis("--databases", 17), lab.sunstar()
    redis.script("MSET kept 1 renamed 1 moved 1")
    redis("SET", "k" * 70_000, 1)
    redis.script("SELECT 16; SET beyond 1")
    check(Import(lab, redis.url, sunstar, "--dry-run").end("--skip-unsupported")["keys"] == 3, "wrong count")
    redis.script("DEL beyond; SELECT 0")
    job = Import(lab, redis.url, sunstar, "--skip-unsupported").caught_up()
    redis("RENAME", "renamed", "r" * 70_000)
    redis.script("MOVE moved 16")
    fence([redis])
    found = {row["reason"]: (row["count"], row["changes"]) for row in job.end()["skipped"]}
    check(found == {"database 16": (0, 1), "key above 60 KiB": (1, 1)}, found)
    check(sunstar("KEYS", "*") == [b"kept"], "an outdated value was kept")
    Import(lab, f"{redis.url}/16", sunstar).end("the databases 0 to 15")


def databases(lab, options):
    """The same names in several databases, there and back; and a stream that grows meanwhile."""
    redis, sunstar = lab.redis(), lab.sunstar()
    redis.script("SET a 0; XADD log 1 a 1; SELECT 1; MSET a 1 b 1; SELECT 2; SET flushed 2; SELECT 15; RPUSH list:a 1")
    job = Import(lab, redis.url, sunstar).caught_up()
    redis.script("RPUSH list:a 2; SELECT 2; FLUSHDB; SET a 2 EX 9000; SELECT 1; INCR a; MOVE b 3; SELECT 0; XADD log 2 a 2")
    fence([redis])
    check(not job.end()["skipped"], "something was skipped")
    check(sunstar("XRANGE", "log", "-", "+") == redis("XRANGE", "log", "-", "+"), "the stream differs")
    redis.script("CONFIG SET min-replicas-to-write 0; DEL log; SWAPDB 0 3")
    sunstar.script("DEL log; SWAPDB 0 3")
    servers = redis, sunstar, exported(lab, sunstar, options)
    for database in range(16):
        for server in servers:
            server("SELECT", database)
        compare(servers[:1], *servers[1:])
    sunstar.script("SELECT 1; SET stale 1; SELECT 2; SET other 1")
    Import(lab, f"{redis.url}/1", sunstar, "--skip-unsupported", "--flush", "--once").end()
    check(sunstar("DBSIZE") == 2 and sunstar("SELECT", 1) and sunstar("KEYS", "*") == [b"a"], "the wrong one was flushed")


def secured(lab, _):
    cert, key, port = lab.folder / "cert.pem", lab.folder / "key.pem", free_port()
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-out", cert,
                    "-keyout", key, "-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=CA:FALSE"],
                   check=True, capture_output=True)
    redis = lab.redis("--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert)
    # The rights that the manual lists.
    redis.script("ACL SETUSER mover on >secret/@ ~* +@read +psync +replconf +info +command +select +config|get "
                 "+cluster|nodes; SET count 1; CONFIG SET requirepass other")
    sunstar, url = lab.sunstar(), f"rediss://mover:secret%2F%40@{HOST}:{port}"
    flags = ["--source-cert", cert, "--source-key", key, "--source-cacert", cert]
    for source, given, error in [(url, flags[:4], "TLS failed"), (url.replace("%2F", ""), flags, "user or password"),
                                 (url.replace("%2F", "/"), flags, "percent-encode"), (redis.url, [], "a password")]:
        job = Import(lab, source, sunstar, *given)
        check("secret" not in str(job.end(error)) + job.process.log.read_text(), "the password was printed")
    job = Import(lab, url, sunstar, *flags).caught_up()
    redis("INCR", "count")
    fence([redis])
    job.end()
    compare([redis], sunstar)


def payloads(lab, _):
    """Beyond tests/system/likeness: compressed payloads, and the largest values."""
    redis, sunstar = lab.redis("--proto-max-bulk-len", "1gb"), lab.sunstar()
    for value in [b"", b"-32769", b"abc" * 9_000, bytes(MIB), random.Random(1).randbytes(MIB)]:
        for giver, taker in (redis, sunstar), (sunstar, redis):
            giver("SET", "given", value)
            taker("RESTORE", "taken", 0, giver("DUMP", "given"), "REPLACE")
            check(taker("GET", "taken") == value, f"a value of {len(value)} bytes changed")
    integers = [sign * (1 << bits) for bits in range(63) for sign in (1, -1)]
    texts = ["x" * length for length in (0, 63, 64, 125, 126, 4_095, 4_096, 16_377, 16_378, 16_379, MIB)]
    for number, elements in enumerate([integers[:20], integers[:50], integers, texts[:3], texts, range(1_000)]):
        for key in fill_collections(redis, number, elements):
            sunstar("RESTORE", key, 0, redis("DUMP", key))
            redis("RESTORE", "taken", 0, sunstar("DUMP", key), "REPLACE")
            check(collection(redis, key) == collection(sunstar, key) == collection(redis, "taken"), f"{key} changed")
    redis.script(f"XGROUP CREATE log g 0 MKSTREAM; SETRANGE large {512 * MIB} x")
    errors = sunstar.pipeline([["RESTORE", key, 0, redis("DUMP", key)] for key in ("log", "large")])
    check(sunstar("XINFO", "GROUPS", "log") == redis("XINFO", "GROUPS", "log") and "exceeds" in str(errors[1]), errors)


def main():
    scenarios = {it.__name__: it for it in (payloads, unsupported, databases, interruptions, secured, single, cluster)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the sunstar program")
    parser.add_argument("redis", help="the redis-server program")
    parser.add_argument("--keys", type=int, default=50_000, help="keys at the start of `single` and `cluster`")
    parser.add_argument("--nodes", type=int, default=3, help="their Sunstar nodes; of three or more, one is killed")
    parser.add_argument("--only", nargs="+", choices=scenarios, default=scenarios)
    options = parser.parse_args()
    for name in options.only:
        print(name, flush=True)
        with Lab(options.sunstar, options.redis) as lab:
            scenarios[name](lab, options)
    print("all passed")


if __name__ == "__main__":
    main()
