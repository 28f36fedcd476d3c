//! The arguments of the commands on collections, positions and estimates.

pub(super) const LINES: &[(&str, &str)] = &[
    ("blmove", "source destination <wherefrom: LEFT | RIGHT> <whereto: LEFT | RIGHT> timeout"),
    ("blmpop", "timeout numkeys key ... <where: LEFT | RIGHT> [COUNT count]"),
    ("blpop", "key ... timeout"),
    ("brpop", "key ... timeout"),
    ("brpoplpush", "source destination timeout"),
    ("bzmpop", "timeout numkeys key ... <where: MIN | MAX> [COUNT count]"),
    ("bzpopmax", "key ... timeout"),
    ("bzpopmin", "key ... timeout"),
    ("geoadd", "key [condition: NX | XX] [CH] <data: longitude latitude member> ..."),
    ("geodist", "key member1 member2 [unit: M | KM | FT | MI]"),
    ("geohash", "key [member ...]"),
    ("geopos", "key [member ...]"),
    (
        "georadius",
        "key longitude latitude radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] \
         [WITHHASH] [count-block: COUNT count [ANY]] [order: ASC | DESC] [store: STORE key | \
         STOREDIST key]",
    ),
    (
        "georadius_ro",
        "key longitude latitude radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] \
         [WITHHASH] [count-block: COUNT count [ANY]] [order: ASC | DESC]",
    ),
    (
        "georadiusbymember",
        "key member radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [count-block: COUNT count [ANY]] [order: ASC | DESC] [store: STORE key | STOREDIST \
         key]",
    ),
    (
        "georadiusbymember_ro",
        "key member radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
         [count-block: COUNT count [ANY]] [order: ASC | DESC]",
    ),
    (
        "geosearch",
        "key <from: FROMMEMBER member | FROMLONLAT <fromlonlat: longitude latitude>> <by: \
         <circle: BYRADIUS radius <unit: M | KM | FT | MI>> | <box: BYBOX width height <unit: M \
         | KM | FT | MI>>> [order: ASC | DESC] [count-block: COUNT count [ANY]] [WITHCOORD] \
         [WITHDIST] [WITHHASH]",
    ),
    (
        "geosearchstore",
        "destination source <from: FROMMEMBER member | FROMLONLAT <fromlonlat: longitude \
         latitude>> <by: <circle: BYRADIUS radius <unit: M | KM | FT | MI>> | <box: BYBOX width \
         height <unit: M | KM | FT | MI>>> [order: ASC | DESC] [count-block: COUNT count [ANY]] \
         [STOREDIST]",
    ),
    ("hdel", "key field ..."),
    ("hexists", "key field"),
    ("hget", "key field"),
    ("hgetall", "key"),
    ("hincrby", "key field increment"),
    ("hincrbyfloat", "key field increment"),
    ("hkeys", "key"),
    ("hlen", "key"),
    ("hmget", "key field ..."),
    ("hmset", "key <data: field value> ..."),
    ("hrandfield", "key [options: count [WITHVALUES]]"),
    ("hscan", "key cursor [MATCH pattern] [COUNT count]"),
    ("hset", "key <data: field value> ..."),
    ("hsetnx", "key field value"),
    ("hstrlen", "key field"),
    ("hvals", "key"),
    ("lindex", "key index"),
    ("linsert", "key <where: BEFORE | AFTER> pivot element"),
    ("llen", "key"),
    ("lmove", "source destination <wherefrom: LEFT | RIGHT> <whereto: LEFT | RIGHT>"),
    ("lmpop", "numkeys key ... <where: LEFT | RIGHT> [COUNT count]"),
    ("lpop", "key [count]"),
    ("lpos", "key element [RANK rank] [COUNT num-matches] [MAXLEN len]"),
    ("lpush", "key element ..."),
    ("lpushx", "key element ..."),
    ("lrange", "key start stop"),
    ("lrem", "key count element"),
    ("lset", "key index element"),
    ("ltrim", "key start stop"),
    ("pfadd", "key [element ...]"),
    ("pfcount", "key ..."),
    ("pfdebug", "subcommand key"),
    ("pfmerge", "destkey [sourcekey ...]"),
    ("rpop", "key [count]"),
    ("rpoplpush", "source destination"),
    ("rpush", "key element ..."),
    ("rpushx", "key element ..."),
    ("sadd", "key member ..."),
    ("scard", "key"),
    ("sdiff", "key ..."),
    ("sdiffstore", "destination key ..."),
    ("sinter", "key ..."),
    ("sintercard", "numkeys key ... [LIMIT limit]"),
    ("sinterstore", "destination key ..."),
    ("sismember", "key member"),
    ("smembers", "key"),
    ("smismember", "key member ..."),
    ("smove", "source destination member"),
    (
        "sort",
        "key [BY pattern] [LIMIT <limit: offset count>] [GET pattern ...] [order: ASC | DESC] \
         [ALPHA] [STORE destination]",
    ),
    (
        "sort_ro",
        "key [BY pattern] [LIMIT <limit: offset count>] [GET pattern ...] [order: ASC | DESC] \
         [ALPHA]",
    ),
    ("spop", "key [count]"),
    ("srandmember", "key [count]"),
    ("srem", "key member ..."),
    ("sscan", "key cursor [MATCH pattern] [COUNT count]"),
    ("sunion", "key ..."),
    ("sunionstore", "destination key ..."),
    ("zadd", "key [condition: NX | XX] [comparison: GT | LT] [CH] [INCR] <data: score member> ..."),
    ("zcard", "key"),
    ("zcount", "key min max"),
    ("zdiff", "numkeys key ... [WITHSCORES]"),
    ("zdiffstore", "destination numkeys key ..."),
    ("zincrby", "key increment member"),
    (
        "zinter",
        "numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX>] \
         [WITHSCORES]",
    ),
    ("zintercard", "numkeys key ... [LIMIT limit]"),
    (
        "zinterstore",
        "destination numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | \
         MAX>]",
    ),
    ("zlexcount", "key min max"),
    ("zmpop", "numkeys key ... <where: MIN | MAX> [COUNT count]"),
    ("zmscore", "key member ..."),
    ("zpopmax", "key [count]"),
    ("zpopmin", "key [count]"),
    ("zrandmember", "key [options: count [WITHSCORES]]"),
    (
        "zrange",
        "key start stop [sortby: BYSCORE | BYLEX] [REV] [LIMIT <limit: offset count>] \
         [WITHSCORES]",
    ),
    ("zrangebylex", "key min max [LIMIT <limit: offset count>]"),
    ("zrangebyscore", "key min max [WITHSCORES] [LIMIT <limit: offset count>]"),
    (
        "zrangestore",
        "dst src min max [sortby: BYSCORE | BYLEX] [REV] [LIMIT <limit: offset count>]",
    ),
    ("zrank", "key member [WITHSCORE]"),
    ("zrem", "key member ..."),
    ("zremrangebylex", "key min max"),
    ("zremrangebyrank", "key start stop"),
    ("zremrangebyscore", "key min max"),
    ("zrevrange", "key start stop [WITHSCORES]"),
    ("zrevrangebylex", "key max min [LIMIT <limit: offset count>]"),
    ("zrevrangebyscore", "key max min [WITHSCORES] [LIMIT <limit: offset count>]"),
    ("zrevrank", "key member [WITHSCORE]"),
    ("zscan", "key cursor [MATCH pattern] [COUNT count]"),
    ("zscore", "key member"),
    (
        "zunion",
        "numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX>] \
         [WITHSCORES]",
    ),
    (
        "zunionstore",
        "destination numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | \
         MAX>]",
    ),
    (
        "xadd",
        "key [NOMKSTREAM] [trim: <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count]] id \
         <data: field value> ...",
    ),
    ("xdel", "key id ..."),
    ("xlen", "key"),
    ("xrange", "key start end [COUNT count]"),
    ("xread", "[COUNT count] [BLOCK milliseconds] STREAMS <streams: key ... id ...>"),
    ("xrevrange", "key end start [COUNT count]"),
    ("xsetid", "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]"),
    ("xtrim", "key <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count]"),
];
