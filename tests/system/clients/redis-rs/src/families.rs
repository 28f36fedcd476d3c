//! Checks each family of commands against the replies that Redis gives.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

use redis::{Cmd, FromRedisValue, RedisResult, Value, cmd, from_redis_value, pipe};

use crate::Failure;
use crate::endpoint::{Endpoint, Way};

type Outcome = Result<(), Failure>;

/// Runs a family of commands on keys that begin with a `{tag}`.
type Family = fn(&mut Endpoint, &str) -> Outcome;

pub(crate) fn named(name: &str) -> Option<Family> {
    Some(match name {
        "connection" => connection,
        "server" => server,
        "strings" => strings,
        "numbers" => numbers,
        "bits" => bits,
        "keys" => keys,
        "lifetimes" => lifetimes,
        "pipelines" => pipelines,
        "transactions" => transactions,
        "refusals" => refusals,
        "rights" => rights,
        "cluster" => cluster,
        _ => return None,
    })
}

pub(crate) fn expect<F: Debug + PartialEq<W>, W: Debug>(
    what: &str,
    found: F,
    wanted: W,
) -> Outcome {
    if found == wanted {
        return Ok(());
    }
    Err(Failure::Wrong(format!("{what}: {found:?} instead of {wanted:?}")))
}

/// Asserts that a command was refused with these words.
fn refused(words: &str, answer: RedisResult<Value>) -> Outcome {
    match answer {
        Err(error) if error.to_string().contains(words) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(value) => Err(Failure::Wrong(format!("{value:?} instead of '{words}'"))),
    }
}

/// A command of words.
fn words(words: &[&str]) -> Cmd {
    let mut command = cmd(words[0]);
    command.arg(&words[1..]);
    command
}

/// Short for commands of words, and for answers.
impl Endpoint {
    fn say<T: FromRedisValue>(&mut self, command: &[&str]) -> RedisResult<T> {
        self.ask(&words(command))
    }

    fn number(&mut self, command: &[&str]) -> RedisResult<i64> {
        self.say(command)
    }

    /// `nil` for no value.
    fn text(&mut self, command: &[&str]) -> RedisResult<String> {
        Ok(self.say::<Option<String>>(command)?.unwrap_or_else(|| "nil".to_owned()))
    }
}

fn connection(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let mut node = endpoint.node(&endpoint.address)?;
    expect("PING", node.text(&["PING"])?, "PONG")?;
    expect("ECHO", node.text(&["ECHO", "\r\n ü"])?, "\r\n ü")?;
    expect("CLIENT SETNAME", node.text(&["CLIENT", "SETNAME", tag])?, "OK")?;
    expect("CLIENT GETNAME", node.text(&["CLIENT", "GETNAME"])?, tag)?;
    let id = node.text(&["CLIENT", "ID"])?;
    expect("CLIENT INFO", node.text(&["CLIENT", "INFO"])?.contains(&format!("id={id} ")), true)?;
    let listed = node.text(&["CLIENT", "LIST", "ID", &id])?;
    expect("CLIENT LIST", listed.contains(&format!(" name={tag} ")), true)?;
    expect("SELECT", node.text(&["SELECT", "0"])?, "OK")?;
    let (seconds, micros): (u64, u64) = node.say(&["TIME"])?;
    expect("TIME", seconds > 1_700_000_000 && micros < 1_000_000, true)
}

fn server(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let mut node = endpoint.node(&endpoint.address)?;
    let info = node.text(&["INFO"])?;
    for field in ["redis_version", "used_memory", "connected_clients", "role", "used_cpu_user"] {
        expect(field, info.contains(&format!("\r\n{field}:")), true)?;
    }
    let is_cluster = format!("cluster_enabled:{}", u8::from(endpoint.way.is_cluster()));
    expect("INFO cluster", node.text(&["INFO", "cluster"])?.contains(&is_cluster), true)?;
    let policy: Vec<(String, String)> = node.say(&["CONFIG", "GET", "maxmemory-policy"])?;
    expect("CONFIG GET", policy[0].1.as_str(), "noeviction")?;
    expect("COMMAND COUNT", node.number(&["COMMAND", "COUNT"])? > 80, true)?;
    let keys: Vec<String> = node.say(&["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"])?;
    expect("COMMAND GETKEYS", keys, ["a", "b"])?;
    expect("ACL WHOAMI", node.text(&["ACL", "WHOAMI"])?, "default")?;
    expect("SLOWLOG LEN", node.number(&["SLOWLOG", "LEN"])? >= 0, true)?;
    let a = format!("{tag}a");
    endpoint.ask::<()>(&Cmd::set(&a, "x".repeat(1000)))?;
    expect("MEMORY USAGE", endpoint.number(&["MEMORY", "USAGE", &a])? > 1000, true)?;
    expect("OBJECT ENCODING", endpoint.text(&["OBJECT", "ENCODING", &a])?, "raw")?;
    expect("DBSIZE", endpoint.number(&["DBSIZE"])? > 0, true)
}

fn strings(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let [a, b, c] = &["a", "b", "c"].map(|name| format!("{tag}{name}"));
    expect("SET", endpoint.text(&["SET", a, "hello"])?, "OK")?;
    expect("GET", [endpoint.text(&["GET", a])?, endpoint.text(&["GET", b])?], ["hello", "nil"])?;
    expect("APPEND", endpoint.number(&["APPEND", a, ", world"])?, 12)?;
    expect("STRLEN", endpoint.number(&["STRLEN", a])?, 12)?;
    expect("GETRANGE", endpoint.text(&["GETRANGE", a, "-5", "-1"])?, "world")?;
    expect("SUBSTR", endpoint.text(&["SUBSTR", a, "0", "4"])?, "hello")?;
    expect("SETRANGE", endpoint.number(&["SETRANGE", b, "3", "x"])?, 4)?;
    expect("GET after SETRANGE", endpoint.text(&["GET", b])?, "\0\0\0x")?;
    expect("SET NX", endpoint.text(&["SET", a, "1", "NX"])?, "nil")?;
    expect("SET XX", endpoint.text(&["SET", c, "1", "XX"])?, "nil")?;
    expect("SET GET", endpoint.text(&["SET", a, "new", "GET"])?, "hello, world")?;
    expect(
        "SETNX",
        [endpoint.number(&["SETNX", c, "c"])?, endpoint.number(&["SETNX", c, "d"])?],
        [1, 0],
    )?;
    expect("GETSET", endpoint.text(&["GETSET", c, "e"])?, "c")?;
    expect("GETDEL", endpoint.text(&["GETDEL", c])?, "e")?;
    expect("MSET", endpoint.text(&["MSET", a, "ohmytext", b, "mynewtext"])?, "OK")?;
    let values: Vec<Option<String>> = endpoint.ask(&Cmd::mget(&[a, c, b]))?;
    expect("MGET", values, [Some("ohmytext".to_owned()), None, Some("mynewtext".to_owned())])?;
    expect("MSETNX", endpoint.number(&["MSETNX", b, "1", c, "2"])?, 0)?;
    expect("LCS", endpoint.text(&["LCS", a, b])?, "mytext")?;
    expect("LCS LEN", endpoint.number(&["LCS", a, b, "LEN"])?, 6)?;
    let binary: Vec<u8> = (0..=255).collect();
    endpoint.ask::<()>(&Cmd::set(a, &binary))?;
    expect("SET of any bytes", endpoint.ask::<Vec<u8>>(&Cmd::get(a))?, binary)
}

fn numbers(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let n = &format!("{tag}n");
    expect(
        "INCR",
        [endpoint.number(&["INCR", n])?, endpoint.number(&["INCRBY", n, "41"])?],
        [1, 42],
    )?;
    expect(
        "DECR",
        [endpoint.number(&["DECR", n])?, endpoint.number(&["DECRBY", n, "50"])?],
        [41, -9],
    )?;
    expect("INCRBYFLOAT", endpoint.text(&["INCRBYFLOAT", n, "0.5"])?, "-8.5")?;
    refused("value is not an integer or out of range", endpoint.say(&["INCR", n]))?;
    endpoint.say::<()>(&["SET", n, "9223372036854775807"])?;
    refused("increment or decrement would overflow", endpoint.say(&["INCR", n]))
}

fn bits(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let [a, b, c, f] = &["a", "b", "c", "f"].map(|name| format!("{tag}{name}"));
    let before =
        [endpoint.number(&["SETBIT", a, "7", "1"])?, endpoint.number(&["SETBIT", a, "7", "0"])?];
    expect("SETBIT", before, [0, 1])?;
    endpoint.say::<()>(&["MSET", a, "foobar", b, "abcdef"])?;
    expect(
        "GETBIT",
        [endpoint.number(&["GETBIT", a, "0"])?, endpoint.number(&["GETBIT", a, "1"])?],
        [0, 1],
    )?;
    expect("BITCOUNT", endpoint.number(&["BITCOUNT", a])?, 26)?;
    expect("BITCOUNT BIT", endpoint.number(&["BITCOUNT", a, "5", "30", "BIT"])?, 17)?;
    expect("BITPOS", endpoint.number(&["BITPOS", a, "0", "2"])?, 16)?;
    expect("BITOP", endpoint.number(&["BITOP", "AND", c, a, b])?, 6)?;
    expect("GET after BITOP", endpoint.text(&["GET", c])?, "`bc`ab")?;
    let change = ["BITFIELD", f, "INCRBY", "i5", "100", "1", "GET", "u4", "0"];
    let limited = [&change[..], &["OVERFLOW", "FAIL", "INCRBY", "u2", "102", "4"]].concat();
    expect("BITFIELD", endpoint.say::<Vec<Option<i64>>>(&limited)?, [Some(1), Some(0), None])?;
    expect("BITFIELD_RO", endpoint.say::<Vec<i64>>(&["BITFIELD_RO", f, "GET", "i5", "100"])?, [1])
}

fn keys(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let mut names: Vec<String> = (0..20).map(|number| format!("{tag}{number}")).collect();
    let items: Vec<_> = names.iter().map(|name| (name, "x")).collect();
    endpoint.ask::<()>(&Cmd::mset(&items))?;
    let (a, b, c) = (&names[0].clone(), &names[1].clone(), &format!("{tag}c"));
    expect("EXISTS", endpoint.number(&["EXISTS", a, a, c])?, 2)?;
    expect(
        "TYPE",
        [endpoint.text(&["TYPE", a])?, endpoint.text(&["TYPE", c])?],
        ["string", "none"],
    )?;
    expect("TOUCH", endpoint.number(&["TOUCH", a, b, c])?, 2)?;
    names.sort_unstable();
    expect("SCAN", scan(endpoint, &format!("{tag}*"))?, names.clone())?;
    let mut found: Vec<String> = endpoint.ask(&Cmd::keys(format!("{tag}*")))?;
    found.sort_unstable();
    expect("KEYS", found, names.clone())?;
    endpoint.say::<()>(&["SET", a, "first"])?;
    let copies = [endpoint.number(&["COPY", a, b])?, endpoint.number(&["COPY", a, b, "REPLACE"])?];
    expect("COPY", copies, [0, 1])?;
    expect(
        "RENAME",
        [endpoint.text(&["RENAME", a, c])?, endpoint.text(&["GET", c])?],
        ["OK", "first"],
    )?;
    expect(
        "RENAMENX",
        [endpoint.number(&["RENAMENX", b, c])?, endpoint.number(&["RENAMENX", b, a])?],
        [0, 1],
    )?;
    refused("no such key", endpoint.say(&["RENAME", b, c]))?;
    expect("DEL", endpoint.number(&["DEL", a, b, c])?, 2)?;
    expect("UNLINK", endpoint.ask::<i64>(&Cmd::unlink(&names))?, 18)
}

/// All keys that match, of all nodes, in order.
fn scan(endpoint: &mut Endpoint, pattern: &str) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for address in nodes(endpoint)? {
        let mut node = endpoint.node(&address)?;
        let mut cursor = "0".to_owned();
        loop {
            let some: Vec<String>;
            (cursor, some) = node.say(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "1000"])?;
            found.extend(some);
            if cursor == "0" {
                break;
            }
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Returns the addresses of the nodes that own keys.
fn nodes(endpoint: &mut Endpoint) -> RedisResult<Vec<String>> {
    if !endpoint.way.is_cluster() {
        return Ok(vec![endpoint.address.clone()]);
    }
    let mut addresses = Vec::new();
    for range in endpoint.say::<Vec<Vec<Value>>>(&["CLUSTER", "SLOTS"])? {
        let owner: Vec<Value> = from_redis_value(range[2].clone())?;
        let host: String = from_redis_value(owner[0].clone())?;
        let port: u16 = from_redis_value(owner[1].clone())?;
        addresses.push(format!("{host}:{port}"));
    }
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

/// What is left of a lifetime that was set after `since`: all but the time that has passed, to the nearest unit.
fn expect_left(what: &str, since: Instant, left: i64, lifetime: i64, unit_ms: i64) -> Outcome {
    // Clocks are read in whole milliseconds, once for each of the two commands.
    let passed_ms = i64::try_from(since.elapsed().as_millis()).expect("a short time") + 2;
    let least = (lifetime * unit_ms - passed_ms + unit_ms / 2) / unit_ms;
    expect(what, left, left.clamp(least, lifetime))
}

fn lifetimes(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let (a, b) = (&format!("{tag}a"), &format!("{tag}b"));
    endpoint.say::<()>(&["SET", a, "1"])?;
    expect("TTL", [endpoint.number(&["TTL", a])?, endpoint.number(&["PTTL", b])?], [-1, -2])?;
    expect("EXPIRE", endpoint.number(&["EXPIRE", a, "100"])?, 1)?;
    expect("EXPIRE NX", endpoint.number(&["EXPIRE", a, "50", "NX"])?, 0)?;
    let since = Instant::now();
    expect("EXPIRE GT", endpoint.number(&["EXPIRE", a, "500", "GT"])?, 1)?;
    expect_left("TTL after EXPIRE", since, endpoint.number(&["TTL", a])?, 500, 1000)?;
    expect(
        "PERSIST",
        [endpoint.number(&["PERSIST", a])?, endpoint.number(&["PERSIST", a])?],
        [1, 0],
    )?;
    expect("EXPIREAT", endpoint.number(&["EXPIREAT", a, "4102444800"])?, 1)?;
    expect("EXPIRETIME", endpoint.number(&["EXPIRETIME", a])?, 4_102_444_800)?;
    expect("SET KEEPTTL", endpoint.text(&["SET", a, "2", "KEEPTTL"])?, "OK")?;
    expect("PEXPIRETIME", endpoint.number(&["PEXPIRETIME", a])?, 4_102_444_800_000)?;
    expect("GETEX", endpoint.text(&["GETEX", a, "PERSIST"])?, "2")?;
    expect("TTL after GETEX", endpoint.number(&["TTL", a])?, -1)?;
    expect("SETEX", endpoint.text(&["SETEX", b, "100", "b"])?, "OK")?;
    let since = Instant::now();
    expect("PSETEX", endpoint.text(&["PSETEX", b, "90000", "c"])?, "OK")?;
    expect_left("PTTL after PSETEX", since, endpoint.number(&["PTTL", b])?, 90_000, 1)?;
    expect("PEXPIRE in the past", endpoint.number(&["PEXPIRE", b, "-1"])?, 1)?;
    expect("EXISTS", endpoint.number(&["EXISTS", b])?, 0)?;
    let since = Instant::now();
    endpoint.say::<()>(&["SET", a, "short", "PX", "30"])?;
    while endpoint.text(&["GET", a])? != "nil" {
        expect(
            "PTTL of what is there",
            matches!(endpoint.number(&["PTTL", a])?, -2 | 0..=30),
            true,
        )?;
    }
    expect_left("What is gone", since, 0, 30, 1)
}

fn pipelines(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    // The library's synchronous pipelines do not follow `MOVED`. A single command does, and renews its map.
    expect("EXISTS", endpoint.number(&["EXISTS", tag])?, 0)?;
    let (mut writes, mut reads) = (pipe(), pipe());
    let (mut lengths, mut values) = (Vec::new(), Vec::new());
    for number in 0..50 {
        let (name, value) = (format!("{tag}{number}"), format!("{number}!"));
        writes.set(&name, number).append(&name, "!");
        lengths.extend(["OK".to_owned(), value.len().to_string()]);
        reads.get(&name);
        values.push(value);
    }
    expect("100 writes at once", endpoint.ask_all::<Vec<String>>(&writes)?, lengths)?;
    // The reads are sent apart from the writes, because a redirected command runs after those that were not.
    expect("50 reads at once", endpoint.ask_all::<Vec<String>>(&reads)?, values)
}

fn transactions(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let (a, b) = (&format!("{tag}a"), &format!("{tag}b"));
    // A transaction over several round trips has a connection of its own, to the node that has the key.
    let mut own = owner(endpoint, a)?;
    let mut commands = pipe();
    commands.atomic().set(a, 1).ignore().incr(a, 1).get(a).get(b);
    let whole = if endpoint.way == Way::Cluster { &mut own } else { &mut *endpoint };
    let answers: (i64, String, Option<String>) = whole.ask_all(&commands)?;
    expect("MULTI EXEC", answers, (2, "2".to_owned(), None))?;
    own.say::<()>(&["WATCH", a])?;
    let answers: Option<(i64,)> = own.ask_all(pipe().atomic().incr(a, 1))?;
    expect("WATCH of what stays", answers, Some((3,)))?;
    own.say::<()>(&["WATCH", a])?;
    endpoint.say::<()>(&["SET", a, "changed"])?;
    let answers: Option<(i64,)> = own.ask_all(pipe().atomic().incr(a, 1))?;
    expect("WATCH of what changed", answers, None::<(i64,)>)?;
    expect("MULTI", own.text(&["MULTI"])?, "OK")?;
    expect("SET within", own.text(&["SET", a, "lost"])?, "QUEUED")?;
    expect("DISCARD", [own.text(&["DISCARD"])?, own.text(&["GET", a])?], ["OK", "changed"])
}

/// A connection to the node that has a key. While its leader is elected none has, and the error is that of the last.
fn owner(endpoint: &mut Endpoint, key: &str) -> Result<Endpoint, Failure> {
    let mut failure = Failure::Wrong("CLUSTER SLOTS names no node".to_owned());
    for address in nodes(endpoint)? {
        let mut node = endpoint.node(&address)?;
        match node.say::<Value>(&["GET", key]) {
            Ok(_) => return Ok(node),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

fn refusals(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    let a = &format!("{tag}a");
    let mut node = endpoint.node(&endpoint.address)?;
    refused("unknown command 'NOSUCH'", node.say(&["NOSUCH", a]))?;
    refused("wrong number of arguments for 'get' command", node.say(&["GET"]))?;
    refused("syntax error", endpoint.say(&["SET", a, "1", "EX", "1", "PX", "1"]))?;
    refused("invalid expire time in 'set' command", endpoint.say(&["SET", a, "1", "EX", "0"]))?;
    refused("bit offset is not an integer or out of range", endpoint.say(&["SETBIT", a, "-1", "1"]))
}

fn is_whole(endpoint: &mut Endpoint) -> RedisResult<bool> {
    Ok(endpoint.text(&["CLUSTER", "INFO"])?.starts_with("cluster_state:ok\r\n"))
}

fn rights(endpoint: &mut Endpoint, tag: &str) -> Outcome {
    expect("GET of what may be read", endpoint.text(&["GET", "public"])?, "nil")?;
    refused("No permissions to access a key", endpoint.say(&["SET", "public", "1"]))?;
    refused(
        "no permissions to run the 'restore' command",
        endpoint.say(&["RESTORE", tag, "0", "x"]),
    )
}

fn cluster(endpoint: &mut Endpoint, _tag: &str) -> Outcome {
    expect("CLUSTER KEYSLOT", endpoint.number(&["CLUSTER", "KEYSLOT", "foo"])?, 12182)?;
    // The cluster is not reported as healthy during an election.
    let deadline = Instant::now() + Duration::from_secs(10);
    while !is_whole(endpoint)? {
        expect("CLUSTER INFO: whole within ten seconds", Instant::now() < deadline, true)?;
        thread::sleep(Duration::from_millis(10));
    }
    expect("CLUSTER NODES", endpoint.text(&["CLUSTER", "NODES"])?.trim().lines().count(), 3)?;
    let ranges: Vec<Vec<Value>> = endpoint.say(&["CLUSTER", "SLOTS"])?;
    let slots = ranges.iter().map(|range| match range[..] {
        [Value::Int(first), Value::Int(last), ..] => last - first + 1,
        _ => 0,
    });
    expect("CLUSTER SLOTS", slots.sum::<i64>(), 16384)?;
    let mut node = endpoint.node(&endpoint.address)?;
    let crossing = node.say(&["MGET", "a", "b"]);
    refused("Keys in request don't hash to the same slot", crossing)
}
