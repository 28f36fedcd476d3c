//! Guessed replies that let a cross-group transaction keep running while other slots have not answered yet. A run that
//! used a guess is never committed.

use sunstar_commands::Id;

/// Returns a stand-in for a pending reply: the command's reply for a missing key, or empty if null is adequate.
pub(super) const fn placeholder_reply(id: Id) -> &'static [u8] {
    match id {
        Id::DEL
        | Id::DELEX
        | Id::DELIFEQ
        | Id::UNLINK
        | Id::EXISTS
        | Id::TOUCH
        | Id::PERSIST
        | Id::EXPIRE
        | Id::PEXPIRE
        | Id::EXPIREAT
        | Id::PEXPIREAT
        | Id::STRLEN
        | Id::GETBIT
        | Id::SETBIT
        | Id::BITCOUNT
        | Id::HLEN
        | Id::HDEL
        | Id::HEXISTS
        | Id::LLEN
        | Id::LREM
        | Id::SCARD
        | Id::SREM
        | Id::SISMEMBER
        | Id::ZCARD
        | Id::ZCOUNT
        | Id::ZREM
        | Id::ZREMRANGEBYRANK
        | Id::ZREMRANGEBYSCORE
        | Id::XLEN
        | Id::XDEL
        | Id::XACK
        | Id::PFCOUNT => b":0\r\n",
        Id::APPEND
        | Id::INCR
        | Id::INCRBY
        | Id::MSETEX
        | Id::SETNX
        | Id::HSET
        | Id::HSETNX
        | Id::HINCRBY
        | Id::LPUSH
        | Id::RPUSH
        | Id::SADD
        | Id::ZADD
        | Id::PFADD => b":1\r\n",
        Id::INCREX => b"*2\r\n:1\r\n:1\r\n",
        Id::DECR | Id::DECRBY => b":-1\r\n",
        Id::TTL | Id::PTTL | Id::EXPIRETIME | Id::PEXPIRETIME => b":-2\r\n",
        Id::HGETALL
        | Id::HKEYS
        | Id::HVALS
        | Id::HMGET
        | Id::LRANGE
        | Id::SMEMBERS
        | Id::ZRANGE
        | Id::ZRANGEBYSCORE
        | Id::ZREVRANGE
        | Id::ZREVRANGEBYSCORE
        | Id::ZPOPMIN
        | Id::ZPOPMAX
        | Id::XRANGE
        | Id::XREVRANGE => b"*0\r\n",
        Id::TYPE => b"+none\r\n",
        _ => b"",
    }
}
