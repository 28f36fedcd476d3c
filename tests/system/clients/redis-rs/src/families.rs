//! Checks each family of commands against the replies that Redis gives.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

use redis::{Cmd, FromRedisValue, RedisResult, Value, cmd, from_redis_value, pipe};

use crate::Failure;
use crate::door::{Door, Way};

type Outcome = Result<(), Failure>;

/// Runs a family of commands on keys that begin with a `{tag}`.
type Family = fn(&mut Door, &str) -> Outcome;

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
impl Door {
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

fn connection(door: &mut Door, tag: &str) -> Outcome {
    let mut node = door.node(&door.address)?;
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

fn server(door: &mut Door, tag: &str) -> Outcome {
    let mut node = door.node(&door.address)?;
    let info = node.text(&["INFO"])?;
    for field in ["redis_version", "used_memory", "connected_clients", "role", "used_cpu_user"] {
        expect(field, info.contains(&format!("\r\n{field}:")), true)?;
    }
    let is_cluster = format!("cluster_enabled:{}", u8::from(door.way.is_cluster()));
    expect("INFO cluster", node.text(&["INFO", "cluster"])?.contains(&is_cluster), true)?;
    let policy: Vec<(String, String)> = node.say(&["CONFIG", "GET", "maxmemory-policy"])?;
    expect("CONFIG GET", policy[0].1.as_str(), "noeviction")?;
    expect("COMMAND COUNT", node.number(&["COMMAND", "COUNT"])? > 80, true)?;
    let keys: Vec<String> = node.say(&["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"])?;
    expect("COMMAND GETKEYS", keys, ["a", "b"])?;
    expect("ACL WHOAMI", node.text(&["ACL", "WHOAMI"])?, "default")?;
    expect("SLOWLOG LEN", node.number(&["SLOWLOG", "LEN"])? >= 0, true)?;
    let a = format!("{tag}a");
    door.ask::<()>(&Cmd::set(&a, "x".repeat(1000)))?;
    expect("MEMORY USAGE", door.number(&["MEMORY", "USAGE", &a])? > 1000, true)?;
    expect("OBJECT ENCODING", door.text(&["OBJECT", "ENCODING", &a])?, "raw")?;
    expect("DBSIZE", door.number(&["DBSIZE"])? > 0, true)
}

fn strings(door: &mut Door, tag: &str) -> Outcome {
    let [a, b, c] = &["a", "b", "c"].map(|name| format!("{tag}{name}"));
    expect("SET", door.text(&["SET", a, "hello"])?, "OK")?;
    expect("GET", [door.text(&["GET", a])?, door.text(&["GET", b])?], ["hello", "nil"])?;
    expect("APPEND", door.number(&["APPEND", a, ", world"])?, 12)?;
    expect("STRLEN", door.number(&["STRLEN", a])?, 12)?;
    expect("GETRANGE", door.text(&["GETRANGE", a, "-5", "-1"])?, "world")?;
    expect("SUBSTR", door.text(&["SUBSTR", a, "0", "4"])?, "hello")?;
    expect("SETRANGE", door.number(&["SETRANGE", b, "3", "x"])?, 4)?;
    expect("GET after SETRANGE", door.text(&["GET", b])?, "\0\0\0x")?;
    expect("SET NX", door.text(&["SET", a, "1", "NX"])?, "nil")?;
    expect("SET XX", door.text(&["SET", c, "1", "XX"])?, "nil")?;
    expect("SET GET", door.text(&["SET", a, "new", "GET"])?, "hello, world")?;
    expect("SETNX", [door.number(&["SETNX", c, "c"])?, door.number(&["SETNX", c, "d"])?], [1, 0])?;
    expect("GETSET", door.text(&["GETSET", c, "e"])?, "c")?;
    expect("GETDEL", door.text(&["GETDEL", c])?, "e")?;
    expect("MSET", door.text(&["MSET", a, "ohmytext", b, "mynewtext"])?, "OK")?;
    let values: Vec<Option<String>> = door.ask(&Cmd::mget(&[a, c, b]))?;
    expect("MGET", values, [Some("ohmytext".to_owned()), None, Some("mynewtext".to_owned())])?;
    expect("MSETNX", door.number(&["MSETNX", b, "1", c, "2"])?, 0)?;
    expect("LCS", door.text(&["LCS", a, b])?, "mytext")?;
    expect("LCS LEN", door.number(&["LCS", a, b, "LEN"])?, 6)?;
    let binary: Vec<u8> = (0..=255).collect();
    door.ask::<()>(&Cmd::set(a, &binary))?;
    expect("SET of any bytes", door.ask::<Vec<u8>>(&Cmd::get(a))?, binary)
}

fn numbers(door: &mut Door, tag: &str) -> Outcome {
    let n = &format!("{tag}n");
    expect("INCR", [door.number(&["INCR", n])?, door.number(&["INCRBY", n, "41"])?], [1, 42])?;
    expect("DECR", [door.number(&["DECR", n])?, door.number(&["DECRBY", n, "50"])?], [41, -9])?;
    expect("INCRBYFLOAT", door.text(&["INCRBYFLOAT", n, "0.5"])?, "-8.5")?;
    refused("value is not an integer or out of range", door.say(&["INCR", n]))?;
    door.say::<()>(&["SET", n, "9223372036854775807"])?;
    refused("increment or decrement would overflow", door.say(&["INCR", n]))
}

fn bits(door: &mut Door, tag: &str) -> Outcome {
    let [a, b, c, f] = &["a", "b", "c", "f"].map(|name| format!("{tag}{name}"));
    let before = [door.number(&["SETBIT", a, "7", "1"])?, door.number(&["SETBIT", a, "7", "0"])?];
    expect("SETBIT", before, [0, 1])?;
    door.say::<()>(&["MSET", a, "foobar", b, "abcdef"])?;
    expect(
        "GETBIT",
        [door.number(&["GETBIT", a, "0"])?, door.number(&["GETBIT", a, "1"])?],
        [0, 1],
    )?;
    expect("BITCOUNT", door.number(&["BITCOUNT", a])?, 26)?;
    expect("BITCOUNT BIT", door.number(&["BITCOUNT", a, "5", "30", "BIT"])?, 17)?;
    expect("BITPOS", door.number(&["BITPOS", a, "0", "2"])?, 16)?;
    expect("BITOP", door.number(&["BITOP", "AND", c, a, b])?, 6)?;
    expect("GET after BITOP", door.text(&["GET", c])?, "`bc`ab")?;
    let change = ["BITFIELD", f, "INCRBY", "i5", "100", "1", "GET", "u4", "0"];
    let limited = [&change[..], &["OVERFLOW", "FAIL", "INCRBY", "u2", "102", "4"]].concat();
    expect("BITFIELD", door.say::<Vec<Option<i64>>>(&limited)?, [Some(1), Some(0), None])?;
    expect("BITFIELD_RO", door.say::<Vec<i64>>(&["BITFIELD_RO", f, "GET", "i5", "100"])?, [1])
}

fn keys(door: &mut Door, tag: &str) -> Outcome {
    let mut names: Vec<String> = (0..20).map(|number| format!("{tag}{number}")).collect();
    let items: Vec<_> = names.iter().map(|name| (name, "x")).collect();
    door.ask::<()>(&Cmd::mset(&items))?;
    let (a, b, c) = (&names[0].clone(), &names[1].clone(), &format!("{tag}c"));
    expect("EXISTS", door.number(&["EXISTS", a, a, c])?, 2)?;
    expect("TYPE", [door.text(&["TYPE", a])?, door.text(&["TYPE", c])?], ["string", "none"])?;
    expect("TOUCH", door.number(&["TOUCH", a, b, c])?, 2)?;
    names.sort_unstable();
    expect("SCAN", scan(door, &format!("{tag}*"))?, names.clone())?;
    let mut found: Vec<String> = door.ask(&Cmd::keys(format!("{tag}*")))?;
    found.sort_unstable();
    expect("KEYS", found, names.clone())?;
    door.say::<()>(&["SET", a, "first"])?;
    let copies = [door.number(&["COPY", a, b])?, door.number(&["COPY", a, b, "REPLACE"])?];
    expect("COPY", copies, [0, 1])?;
    expect("RENAME", [door.text(&["RENAME", a, c])?, door.text(&["GET", c])?], ["OK", "first"])?;
    expect(
        "RENAMENX",
        [door.number(&["RENAMENX", b, c])?, door.number(&["RENAMENX", b, a])?],
        [0, 1],
    )?;
    refused("no such key", door.say(&["RENAME", b, c]))?;
    expect("DEL", door.number(&["DEL", a, b, c])?, 2)?;
    expect("UNLINK", door.ask::<i64>(&Cmd::unlink(&names))?, 18)
}

/// All keys that match, of all nodes, in order.
fn scan(door: &mut Door, pattern: &str) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for address in nodes(door)? {
        let mut node = door.node(&address)?;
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
fn nodes(door: &mut Door) -> RedisResult<Vec<String>> {
    if !door.way.is_cluster() {
        return Ok(vec![door.address.clone()]);
    }
    let mut addresses = Vec::new();
    for range in door.say::<Vec<Vec<Value>>>(&["CLUSTER", "SLOTS"])? {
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

fn lifetimes(door: &mut Door, tag: &str) -> Outcome {
    let (a, b) = (&format!("{tag}a"), &format!("{tag}b"));
    door.say::<()>(&["SET", a, "1"])?;
    expect("TTL", [door.number(&["TTL", a])?, door.number(&["PTTL", b])?], [-1, -2])?;
    expect("EXPIRE", door.number(&["EXPIRE", a, "100"])?, 1)?;
    expect("EXPIRE NX", door.number(&["EXPIRE", a, "50", "NX"])?, 0)?;
    let since = Instant::now();
    expect("EXPIRE GT", door.number(&["EXPIRE", a, "500", "GT"])?, 1)?;
    expect_left("TTL after EXPIRE", since, door.number(&["TTL", a])?, 500, 1000)?;
    expect("PERSIST", [door.number(&["PERSIST", a])?, door.number(&["PERSIST", a])?], [1, 0])?;
    expect("EXPIREAT", door.number(&["EXPIREAT", a, "4102444800"])?, 1)?;
    expect("EXPIRETIME", door.number(&["EXPIRETIME", a])?, 4_102_444_800)?;
    expect("SET KEEPTTL", door.text(&["SET", a, "2", "KEEPTTL"])?, "OK")?;
    expect("PEXPIRETIME", door.number(&["PEXPIRETIME", a])?, 4_102_444_800_000)?;
    expect("GETEX", door.text(&["GETEX", a, "PERSIST"])?, "2")?;
    expect("TTL after GETEX", door.number(&["TTL", a])?, -1)?;
    expect("SETEX", door.text(&["SETEX", b, "100", "b"])?, "OK")?;
    let since = Instant::now();
    expect("PSETEX", door.text(&["PSETEX", b, "90000", "c"])?, "OK")?;
    expect_left("PTTL after PSETEX", since, door.number(&["PTTL", b])?, 90_000, 1)?;
    expect("PEXPIRE in the past", door.number(&["PEXPIRE", b, "-1"])?, 1)?;
    expect("EXISTS", door.number(&["EXISTS", b])?, 0)?;
    let since = Instant::now();
    door.say::<()>(&["SET", a, "short", "PX", "30"])?;
    while door.text(&["GET", a])? != "nil" {
        expect("PTTL of what is there", matches!(door.number(&["PTTL", a])?, -2 | 0..=30), true)?;
    }
    expect_left("What is gone", since, 0, 30, 1)
}

fn pipelines(door: &mut Door, tag: &str) -> Outcome {
    // The library's synchronous pipelines do not follow `MOVED`. A single command does, and renews its map.
    expect("EXISTS", door.number(&["EXISTS", tag])?, 0)?;
    let (mut writes, mut reads) = (pipe(), pipe());
    let (mut lengths, mut values) = (Vec::new(), Vec::new());
    for number in 0..50 {
        let (name, value) = (format!("{tag}{number}"), format!("{number}!"));
        writes.set(&name, number).append(&name, "!");
        lengths.extend(["OK".to_owned(), value.len().to_string()]);
        reads.get(&name);
        values.push(value);
    }
    expect("100 writes at once", door.ask_all::<Vec<String>>(&writes)?, lengths)?;
    // The reads are sent apart from the writes, because a redirected command runs after those that were not.
    expect("50 reads at once", door.ask_all::<Vec<String>>(&reads)?, values)
}

fn transactions(door: &mut Door, tag: &str) -> Outcome {
    let (a, b) = (&format!("{tag}a"), &format!("{tag}b"));
    // A transaction over several round trips has a connection of its own, to the node that has the key.
    let mut own = owner(door, a)?;
    let mut commands = pipe();
    commands.atomic().set(a, 1).ignore().incr(a, 1).get(a).get(b);
    let whole = if door.way == Way::Cluster { &mut own } else { &mut *door };
    let answers: (i64, String, Option<String>) = whole.ask_all(&commands)?;
    expect("MULTI EXEC", answers, (2, "2".to_owned(), None))?;
    own.say::<()>(&["WATCH", a])?;
    let answers: Option<(i64,)> = own.ask_all(pipe().atomic().incr(a, 1))?;
    expect("WATCH of what stays", answers, Some((3,)))?;
    own.say::<()>(&["WATCH", a])?;
    door.say::<()>(&["SET", a, "changed"])?;
    let answers: Option<(i64,)> = own.ask_all(pipe().atomic().incr(a, 1))?;
    expect("WATCH of what changed", answers, None::<(i64,)>)?;
    expect("MULTI", own.text(&["MULTI"])?, "OK")?;
    expect("SET within", own.text(&["SET", a, "lost"])?, "QUEUED")?;
    expect("DISCARD", [own.text(&["DISCARD"])?, own.text(&["GET", a])?], ["OK", "changed"])
}

/// A connection to the node that has a key. While its leader is elected none has, and the error is that of the last.
fn owner(door: &mut Door, key: &str) -> Result<Door, Failure> {
    let mut failure = Failure::Wrong("CLUSTER SLOTS names no node".to_owned());
    for address in nodes(door)? {
        let mut node = door.node(&address)?;
        match node.say::<Value>(&["GET", key]) {
            Ok(_) => return Ok(node),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

fn refusals(door: &mut Door, tag: &str) -> Outcome {
    let a = &format!("{tag}a");
    let mut node = door.node(&door.address)?;
    refused("unknown command 'NOSUCH'", node.say(&["NOSUCH", a]))?;
    refused("wrong number of arguments for 'get' command", node.say(&["GET"]))?;
    refused("syntax error", door.say(&["SET", a, "1", "EX", "1", "PX", "1"]))?;
    refused("invalid expire time in 'set' command", door.say(&["SET", a, "1", "EX", "0"]))?;
    refused("bit offset is not an integer or out of range", door.say(&["SETBIT", a, "-1", "1"]))
}

fn is_whole(door: &mut Door) -> RedisResult<bool> {
    Ok(door.text(&["CLUSTER", "INFO"])?.starts_with("cluster_state:ok\r\n"))
}

fn rights(door: &mut Door, tag: &str) -> Outcome {
    expect("GET of what may be read", door.text(&["GET", "public"])?, "nil")?;
    refused("No permissions to access a key", door.say(&["SET", "public", "1"]))?;
    refused("no permissions to run the 'restore' command", door.say(&["RESTORE", tag, "0", "x"]))
}

fn cluster(door: &mut Door, _tag: &str) -> Outcome {
    expect("CLUSTER KEYSLOT", door.number(&["CLUSTER", "KEYSLOT", "foo"])?, 12182)?;
    // The cluster is not reported as healthy during an election.
    let deadline = Instant::now() + Duration::from_secs(10);
    while !is_whole(door)? {
        expect("CLUSTER INFO: whole within ten seconds", Instant::now() < deadline, true)?;
        thread::sleep(Duration::from_millis(10));
    }
    expect("CLUSTER NODES", door.text(&["CLUSTER", "NODES"])?.trim().lines().count(), 3)?;
    let ranges: Vec<Vec<Value>> = door.say(&["CLUSTER", "SLOTS"])?;
    let slots = ranges.iter().map(|range| match range[..] {
        [Value::Int(first), Value::Int(last), ..] => last - first + 1,
        _ => 0,
    });
    expect("CLUSTER SLOTS", slots.sum::<i64>(), 16384)?;
    let mut node = door.node(&door.address)?;
    let crossing = node.say(&["MGET", "a", "b"]);
    refused("Keys in request don't hash to the same slot", crossing)
}
