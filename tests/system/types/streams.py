#!/usr/bin/env python3
"""Streams beside Redis 7.2: the replies to random commands in RESP2 and RESP3, waiting, DUMP payloads and an import."""

import argparse
import random
import socket
import subprocess

from once import PATIENCE_S, PORT, connect
from servers import Cluster, check, encode, wait_for

TOP = 2**64 - 1
ROUND = 100

# A word that names a rule is replaced by one of the rule's choices, and # by a small number.
RULES = {name: choices.split("|") for name, choices in {
    "command": "add|add|add|add|XTRIM key trim|XLEN key|XRANGE key bound bound count|XREVRANGE key bound bound count|"
               "XDEL key id id|XSETID key id counter counter|XREAD count STREAMS key from|"
               "XREAD count STREAMS key key from from|other",
    "add": "XADD key id a #|XADD key #-* a # b #|XADD key trim #-* a #|XADD key NOMKSTREAM id a #",
    "other": "DEL key|TYPE key|OBJECT ENCODING key|COPY key key REPLACE|RENAME key key|SETNX key 1|SORT key|LLEN key|"
             "XADD key odd odd odd odd|XTRIM key odd odd odd odd|XREAD odd odd STREAMS key odd|XREAD STREAMS key key 0",
    "key": "{s}a|{s}b|{s}c",
    "id": f"#|#|#-0|#-1|#-#|#-{TOP}|odd",
    "bound": "-|+|id|(#|(#-0",
    "from": "id|0|$",
    "count": "||COUNT #|COUNT 1|COUNT odd",
    "trim": "MAXLEN #|maxlen = 2|MINID id|MAXLEN ~ 0|MAXLEN ~ # LIMIT 0|MAXLEN # LIMIT #",
    "counter": "||ENTRIESADDED #|ENTRIESADDED odd|MAXDELETEDID id",
    "odd": f"0|-1|1-|+1|01|x|>|(|(-|(0-0|({TOP}-{TOP}|{TOP}-{TOP}|{TOP + 1}|=|MAXLEN|MINID|LIMIT|NOACK|GROUP",
}.items()}


def expand(text, rng):
    return " ".join(expand(rng.choice(RULES[word]), rng) if word in RULES else word.replace("#", str(rng.randrange(30)))
                    for word in text.split())


class Raw:
    """A connection that leaves replies as they were sent."""

    def __init__(self, host):
        self.socket = socket.create_connection((host, PORT), PATIENCE_S)
        self.lines = self.socket.makefile("rb")

    def send(self, commands):
        self.socket.sendall(b"".join(encode(command) + encode("PING") for command in commands))

    def receive(self):
        return b"".join(iter(lambda: next(self.lines), b"+PONG\r\n"))


def exchange(pair, commands):
    for connection in pair:
        connection.send(commands)
    return [(command, *(connection.receive() for connection in pair)) for command in commands]


def compare(pair, commands):
    for command, ours, theirs in exchange(pair, commands):
        check(ours == theirs, f"{command}\nSunstar: {ours[:400]}\nRedis:   {theirs[:400]}")


def waiting(hosts):
    replies = []
    for host in hosts:
        reader, client = Raw(host), connect(host)
        client.xadd("events", {"a": "old"}, "1")
        reader.send(["XREAD BLOCK 10 STREAMS events $"])
        timeout = reader.receive()
        reader.send(["XREAD BLOCK 0 STREAMS events $"])
        wait_for("the reader waits", lambda it=client: it.info("clients")["blocked_clients"] == 1)
        client.xadd("events", {"a": "new"}, "2")
        replies.append((timeout, reader.receive()))
    check(replies[0] == replies[1], replies)


def copying(program, hosts, pair, rng):
    ours, theirs = (connect(host) for host in hosts)
    for count in 1, 300, 20_000:
        entries = [f"XADD big {at << 30}-{rng.randrange(TOP)} {rng.choice('aab')} {'7' * rng.choice([1, 9, 70])}"
                   for at in range(count)]
        exchange(pair, ["FLUSHALL"])
        exchange(pair[1:], entries)
        theirs.xadd("big", {"long": "x" * 20_000})
        theirs.xdel("big", theirs.xadd("big", {"gone": ""}))
        subprocess.run([program, "import", f"redis://{hosts[1]}:{PORT}", "--once", "--target", f"{hosts[0]}:7400"],
                       check=True, stdout=subprocess.DEVNULL)
        ours.restore("copy", 0, theirs.dump("big"))
        theirs.config_set("sanitize-dump-payload", "yes")
        theirs.restore("copy", 0, ours.dump("big"))
        compare(pair, [f"{read} COUNT 12000" for key in ("big", "copy")
                       for read in (f"XRANGE {key} - +", f"XREVRANGE {key} + -")])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("redis", help="the redis-server program")
    parser.add_argument("--commands", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    rng = random.Random(options.seed)
    with Cluster(options.sunstar, 1) as cluster:
        hosts = cluster.hosts[0], cluster.redis_server(options.redis).host
        pair = [Raw(host) for host in hosts]
        for number in range(options.commands // ROUND):
            exchange(pair, [f"HELLO {2 + number % 2}", "DEL {s}a {s}b {s}c"])
            compare(pair, [expand("command", rng) for _ in range(ROUND)])
        waiting(hosts)
        copying(options.sunstar, hosts, pair, rng)
    print(f"{options.commands:,} replies, waiting, payloads and imports agree")


if __name__ == "__main__":
    main()
