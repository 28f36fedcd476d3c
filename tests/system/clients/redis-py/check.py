"""Carries out on a server, through redis-py, what it is told on standard input, one order a line.

    check.py plain|cluster HOST:PORT

    FAMILY NUMBER            the commands of a family, on keys that hold the number
    count KEY TIMES once     so many INCRs of the key, each exactly once
    count KEY TIMES plain    the same as the library does it by itself

The answer is a line: `right`, and what else there is to say; `wrong` and what a server of Redis would have
answered instead; or `broken` and the library's exception.
"""

import contextlib
import os
import sys
import time

import redis
from redis.cluster import RedisCluster

OPTIONS = {"decode_responses": True}
if "RESTRICTED" in os.environ:
    OPTIONS.update(ssl=True, username="app", password="app-secret")


class Wrong(Exception):
    """An answer that Redis would not have given."""


def expect(what, found, wanted):
    if found != wanted:
        raise Wrong(f"{what}: {found!r} instead of {wanted!r}")


def comes_to(what, ask, wanted):
    """What is asked for is answered within ten seconds."""
    deadline = time.monotonic() + 10
    while (found := ask()) != wanted and time.monotonic() < deadline:
        time.sleep(0.01)
    expect(what, found, wanted)


@contextlib.contextmanager
def refused(words):
    """What is done within is refused with these words."""
    try:
        yield
    except redis.RedisError as error:
        if words not in f"{error} {error!r}":
            raise
    else:
        raise Wrong(f"it was not refused with {words!r}")


class OutcomeUnknown(Exception):
    """The command may have run. Send it again only with the same session and sequence number."""


def once(client, key, session, sequence, *command):
    """Executes a command at most once. Returns its reply, or raises its error or OutcomeUnknown."""
    for attempt in range(10):
        try:
            return client.execute_command("ONCE", key, session, sequence, *command)
        # RedisCluster raises a RedisClusterException while it reaches no node.
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            # A refusal says nothing about earlier attempts. Those not named here have classes of their own.
            refusals = ("UNCERTAIN", "MISCONF", "NOREPLICAS", "SESSION_EXPIRED", "DENIED", "max number")
            is_plain = type(error) in (redis.ResponseError, redis.exceptions.NoScriptError)
            if is_plain and not str(error).startswith(refusals):
                raise
            if attempt == 9 or str(error).startswith("SESSION_EXPIRED"):
                raise OutcomeUnknown(f"outcome unknown: {error}") from error
            time.sleep(0.02 * 2**attempt)


def open_session(client):
    """Asks any node for a session: one is good for all keys, for a day."""
    anywhere = {"target_nodes": RedisCluster.RANDOM} if isinstance(client, RedisCluster) else {}
    return client.execute_command("SESSION", "OPEN", **anywhere)


def count(client, key, times, way):
    """Increments a key so many times: what it holds then, and, without `once`, the errors there were."""
    if way == "once":
        session = open_session(client)
        for sequence in range(1, times + 1):
            expect("ONCE … INCR", int(once(client, key, session, sequence, "INCR", key)), sequence)
        return client.get(key)
    errors = 0
    for _ in range(times):
        try:
            client.incr(key)
        except redis.ConnectionError:
            errors += 1
    return f"{client.get(key)}, {errors} errors"


def one_node(client):
    """A client of one node alone."""
    if isinstance(client, RedisCluster):
        return client.get_redis_connection(client.get_primaries()[0])
    return client


def everywhere(client):
    """What has a command without keys sent to all who have some."""
    return {"target_nodes": RedisCluster.PRIMARIES} if isinstance(client, RedisCluster) else {}


def connection(client, tag):
    node = one_node(client)
    expect("PING", node.ping(), True)
    expect("ECHO", node.echo(f"{tag} \r\n ü"), f"{tag} \r\n ü")
    with node.client() as own:
        expect("CLIENT SETNAME", own.client_setname(f"name-{tag}"), True)
        expect("CLIENT GETNAME", own.client_getname(), f"name-{tag}")
        info = own.client_info()
        expect("CLIENT INFO", info["name"], f"name-{tag}")
        # Redis tells it since 7.2.
        expect("CLIENT SETINFO", info.get("lib-name", "redis-py"), "redis-py")
        expect("CLIENT ID", own.client_id(), int(info["id"]))
        expect("CLIENT LIST", [one["name"] for one in own.client_list(client_id=[info["id"]])], [info["name"]])
        expect("CLIENT KILL of nobody", own.client_kill_filter(_id=2**62), 0)
        expect("CLIENT NO-EVICT", own.client_no_evict("ON"), "OK")
        expect("SELECT", own.execute_command("SELECT", 0), True)
    seconds, micros = node.time()
    expect("TIME", seconds > 1_700_000_000 and 0 <= micros < 1_000_000, True)


def server(client, tag):
    node = one_node(client)
    info = node.info()
    known = {"redis_version", "used_memory", "connected_clients", "total_commands_processed", "role", "used_cpu_user"}
    expect("INFO", known - info.keys(), set())
    expect("INFO cluster", node.info("cluster")["cluster_enabled"], int(isinstance(client, RedisCluster)))
    expect("CONFIG GET", node.config_get("maxmemory-policy"), {"maxmemory-policy": "noeviction"})
    expect("COMMAND COUNT", node.command_count() > 80, True)
    expect("COMMAND GETKEYS", node.command_getkeys("MSET", "a", 1, "b", 2), ["a", "b"])
    expect("COMMAND", node.command()["get"]["first_key_pos"], 1)
    expect("ACL WHOAMI", node.acl_whoami(), "default")
    expect("SLOWLOG LEN", node.slowlog_len() >= 0 and len(node.slowlog_get(2)) <= 2, True)
    client.set(f"{tag}a", "x" * 1000)
    expect("MEMORY USAGE", client.memory_usage(f"{tag}a") > 1000, True)
    expect("OBJECT ENCODING", client.object("encoding", f"{tag}a"), "raw")
    expect("OBJECT REFCOUNT", client.object("refcount", f"{tag}a"), 1)
    expect("DBSIZE", client.dbsize(**everywhere(client)) > 0, True)


def strings(client, tag):
    a, b, c = (f"{tag}{name}" for name in "abc")
    expect("SET", client.set(a, "hello"), True)
    expect("GET", client.get(a), "hello")
    expect("GET of nothing", client.get(b), None)
    expect("APPEND", client.append(a, ", world"), 12)
    expect("STRLEN", client.strlen(a), 12)
    expect("GETRANGE", client.getrange(a, -5, -1), "world")
    expect("SUBSTR", client.substr(a, 0, 4), "hello")
    expect("SETRANGE", client.setrange(a, 7, "there"), 12)
    expect("SETRANGE past the end", client.setrange(b, 3, "x"), 4)
    expect("GET after SETRANGE", client.get(b), "\0\0\0x")
    expect("SET NX of what is there", client.set(a, 1, nx=True), None)
    expect("SET XX of what is not", client.set(c, 1, xx=True), None)
    expect("SET GET", client.set(a, "new", get=True), "hello, there")
    expect("SETNX", (client.setnx(c, "c"), client.setnx(c, "d")), (True, False))
    expect("GETSET", client.getset(c, "e"), "c")
    expect("GETDEL", (client.getdel(c), client.exists(c)), ("e", 0))
    expect("MSET", client.mset({a: "ohmytext", b: "mynewtext"}), True)
    expect("MGET", client.mget(a, c, b), ["ohmytext", None, "mynewtext"])
    expect("MSETNX", (client.msetnx({b: 1, c: 2}), client.exists(c)), (False, 0))
    expect("LCS", client.lcs(a, b), "mytext")
    expect("LCS LEN", client.lcs(a, b, len=True), 6)
    binary = bytes(range(256)).decode("latin-1")
    expect("SET of any bytes", (client.set(a, binary), client.get(a)), (True, binary))


def numbers(client, tag):
    n = f"{tag}n"
    expect("INCR", (client.incr(n), client.incr(n, 41)), (1, 42))
    expect("DECR", (client.decr(n), client.decr(n, 50)), (41, -9))
    expect("INCRBYFLOAT", client.incrbyfloat(n, 0.5), -8.5)
    expect("GET", client.get(n), "-8.5")
    with refused("value is not an integer or out of range"):
        client.incr(n)
    client.set(n, 2**63 - 1)
    with refused("increment or decrement would overflow"):
        client.incr(n)


def bits(client, tag):
    a, b, c = (f"{tag}{name}" for name in "abc")
    expect("SETBIT", (client.setbit(a, 7, 1), client.setbit(a, 7, 0)), (0, 1))
    client.mset({a: "foobar", b: "abcdef"})
    expect("GETBIT", [client.getbit(a, at) for at in range(8)], [0, 1, 1, 0, 0, 1, 1, 0])
    expect("BITCOUNT", (client.bitcount(a), client.bitcount(a, 1, 1)), (26, 6))
    expect("BITCOUNT BIT", client.bitcount(a, 5, 30, "BIT"), 17)
    expect("BITPOS", (client.bitpos(a, 1), client.bitpos(a, 0, 2)), (1, 16))
    expect("BITOP AND", (client.bitop("AND", c, a, b), client.get(c)), (6, "`bc`ab"))
    field = client.bitfield(f"{tag}f")
    field.incrby("i5", 100, 1).get("u4", 0).set("u8", "#1", 200).incrby("u8", "#1", 100, overflow="SAT")
    expect("BITFIELD", field.execute(), [1, 0, 0, 255])
    expect("BITFIELD_RO", client.execute_command("BITFIELD_RO", f"{tag}f", "GET", "u8", 8), [255])


def keys(client, tag):
    names = [f"{tag}{number}" for number in range(20)]
    client.mset(dict.fromkeys(names, "x"))
    a, b, c = names[0], names[1], f"{tag}c"
    expect("EXISTS", client.exists(a, a, c), 2)
    expect("TYPE", (client.type(a), client.type(c)), ("string", "none"))
    expect("TOUCH", client.touch(a, b, c), 2)
    expect("SCAN", sorted(client.scan_iter(match=f"{tag}*", count=1000)), sorted(names))
    expect("KEYS", sorted(client.keys(f"{tag}1?", **everywhere(client))), sorted(names[10:]))
    expect("RANDOMKEY", client.randomkey() is not None, True)
    client.set(a, "first")
    expect("COPY", (client.copy(a, c), client.copy(a, b), client.copy(a, b, replace=True)), (True, False, True))
    expect("RENAME", (client.rename(a, b), client.get(b), client.exists(a)), (True, "first", 0))
    expect("RENAMENX", (client.renamenx(b, c), client.renamenx(b, a)), (False, True))
    with refused("no such key"):
        client.rename(b, c)
    expect("DEL", client.delete(a, b, c), 2)
    expect("UNLINK", client.unlink(*names), 18)


def expect_left(what, since, left, lifetime, unit_ms=1000):
    """What is left of a lifetime that was set after `since`: all but the time that has passed, to the nearest unit."""
    # Clocks are read in whole milliseconds, once for each of the two commands.
    passed_ms = (time.monotonic() - since) * 1000 + 2
    least = int(lifetime - passed_ms / unit_ms + 0.5)
    if not least <= left <= lifetime:
        raise Wrong(f"{what}: {left} instead of {least} to {lifetime}")


def lifetimes(client, tag):
    a, b = f"{tag}a", f"{tag}b"
    client.set(a, 1)
    expect("TTL", (client.ttl(a), client.pttl(a), client.ttl(b)), (-1, -1, -2))
    since = time.monotonic()
    expect("EXPIRE", client.expire(a, 100), True)
    expect_left("TTL after EXPIRE", since, client.ttl(a), 100)
    expect("EXPIRE NX", client.expire(a, 50, nx=True), False)
    expect("EXPIRE GT", (client.expire(a, 50, gt=True), client.expire(a, 500, gt=True)), (False, True))
    expect("PERSIST", (client.persist(a), client.persist(a), client.ttl(a)), (True, False, -1))
    expect("EXPIREAT", (client.expireat(a, 4102444800), client.expiretime(a)), (True, 4102444800))
    expect("PEXPIREAT", (client.pexpireat(a, 4102444800123), client.pexpiretime(a)), (True, 4102444800123))
    expect("SET KEEPTTL", (client.set(a, 2, keepttl=True), client.expiretime(a)), (True, 4102444800))
    expect("SET", (client.set(a, 3), client.ttl(a)), (True, -1))
    since = time.monotonic()
    expect("GETEX", client.getex(a, ex=100), "3")
    expect_left("TTL after GETEX", since, client.ttl(a), 100)
    expect("GETEX PERSIST", (client.getex(a, persist=True), client.ttl(a)), ("3", -1))
    since = time.monotonic()
    expect("SETEX", (client.setex(b, 100, "b"), client.psetex(b, 90_000, "c")), (True, True))
    expect_left("PTTL after PSETEX", since, client.pttl(b), 90_000, 1)
    expect("EXPIRE in the past", (client.expire(b, -1), client.exists(b)), (True, 0))
    since = time.monotonic()
    client.set(a, "short", px=30)
    while client.get(a) is not None:
        left = client.pttl(a)
        expect("PTTL of what is there", left == -2 or 0 <= left <= 30, True)
    expect_left("What is gone", since, 0, 30, 1)


def pipelines(client, tag):
    spread = [f"{tag[1:-1]}:{number}" for number in range(50)]
    pipe = client.pipeline(transaction=False)
    for name in spread:
        pipe.set(name, name).append(name, "!")
    expect("100 writes at once", pipe.execute(), [answer for name in spread for answer in (True, len(name) + 1)])
    # Not in the same pipeline: what a node sends on to another comes behind what it answers itself.
    for name in spread:
        pipe.get(name)
    expect("50 reads at once", pipe.execute(), [f"{name}!" for name in spread])
    pipe = client.pipeline(transaction=False)
    pipe.incr(f"{tag}n").incrby(spread[0], 1).incr(f"{tag}n")
    first, error, last = pipe.execute(raise_on_error=False)
    expect("an error in the midst", (first, isinstance(error, redis.ResponseError), last), (1, True, 2))


def transactions(client, tag):
    a, b = f"{tag}a", f"{tag}b"
    pipe = client.pipeline(transaction=True)
    pipe.append(a, 1).incr(a).get(a).get(b)
    expect("MULTI EXEC", pipe.execute(), [1, 2, "2", None])
    with client.pipeline(transaction=True) as pipe:
        pipe.watch(a)
        number = int(pipe.get(a))
        pipe.multi()
        pipe.set(a, number + 1)
        expect("WATCH of what stays", (len(pipe.execute()), client.get(a)), (1, "3"))
    with client.pipeline(transaction=True) as pipe:
        pipe.watch(a)
        client.set(a, "changed")
        pipe.multi()
        pipe.set(a, "lost")
        try:
            pipe.execute()
        except redis.WatchError:
            expect("WATCH of what changed", client.get(a), "changed")
        else:
            raise Wrong("a watched key had changed, and EXEC was carried out")


def refusals(client, tag):
    a = f"{tag}a"
    with refused("unknown command 'NOSUCH'"):
        one_node(client).execute_command("NOSUCH", a)
    with refused("wrong number of arguments for 'get' command"):
        one_node(client).execute_command("GET")
    with refused("syntax error"):
        client.execute_command("SET", a, 1, "EX", 1, "PX", 1)
    with refused("invalid expire time in 'set' command"):
        client.set(a, 1, ex=0)
    with refused("bit offset is not an integer or out of range"):
        client.setbit(a, -1, 1)
    # Redis Cluster, against which this runs too, has no databases at all.
    if client is one_node(client):
        with refused("DB index is out of range"):
            client.execute_command("SELECT", 99)


def rights(client, tag):
    expect("GET of what may be read", client.get("public"), None)
    with refused("No permissions to access a key"):
        client.set("public", 1)
    with refused("User app has no permissions to run the 'restore' command"):
        client.restore(tag, 0, "x")


def cluster(client, _tag):
    node = one_node(client)
    expect("CLUSTER KEYSLOT", node.cluster("KEYSLOT", "foo"), 12182)
    # It is not while the leader of some slots is elected.
    state = lambda: client.cluster_info(target_nodes=client.get_random_node())["cluster_state"]  # noqa: E731
    comes_to("CLUSTER INFO", state, "ok")
    nodes = client.cluster_nodes()
    expect("CLUSTER NODES", len(nodes), 3)
    expect("CLUSTER MYID", node.cluster("MYID") in {one["node_id"] for one in nodes.values()}, True)
    slots = client.cluster_slots(target_nodes=client.get_random_node())
    expect("CLUSTER SLOTS", sum(last - first + 1 for first, last in slots), 16384)
    client.set("{cluster}a", 1)
    slot = client.keyslot("{cluster}a")
    # Keys of others may be in this slot, too.
    expect("CLUSTER COUNTKEYSINSLOT", client.cluster_countkeysinslot(slot) > 0, True)
    expect("CLUSTER GETKEYSINSLOT", "{cluster}a" in client.cluster_get_keys_in_slot(slot, 1000), True)
    # The library has an exception of its own for `CROSSSLOT`, without the server's words.
    with refused("ClusterCrossSlotError"):
        node.mget("a", "b")


FAMILIES = [
    connection, server, strings, numbers, bits, keys, lifetimes, pipelines, transactions, refusals, rights, cluster,
]  # fmt: skip


def main():
    mode, address = sys.argv[1:]
    host, port = address.split(":")
    kind = RedisCluster if mode == "cluster" else redis.Redis
    client = kind(host=host, port=int(port), **OPTIONS)
    families = {family.__name__: family for family in FAMILIES}
    for line in sys.stdin:
        order, *rest = line.split()
        try:
            if order == "count":
                key, times, way = rest
                print("right", count(client, key, int(times), way), flush=True)
            else:
                families[order](client, f"{{{order}:{rest[0]}}}")
                print("right", flush=True)
        except Wrong as wrong:
            print("wrong", str(wrong).encode("unicode_escape").decode(), flush=True)
        except (redis.RedisError, redis.exceptions.RedisClusterException, OutcomeUnknown) as error:
            print("broken", repr(error).encode("unicode_escape").decode(), flush=True)


if __name__ == "__main__":
    main()
