//! The directories of three killed nodes, and their backup: all types, databases, scripts, functions and a user.
//!
//! `expected` has a line of JSON for each key: database, name, type, digest of the content, expiry. Three further
//! lines say what a function, a script and a user get.

use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use serde_json::json;
use sunstar_testbed::resp::Reply;
use sunstar_testbed::{Cluster, Shape, Signal, Testbed};

use super::nodes::{self, Client, FAR_MS, Hosts, bytes, integer};
use super::{differences, latin1, sha256};
use crate::archive;
use crate::release::{read_lines, write_lines};

pub(super) const EXPECTED: &str = "expected";
pub(super) const DIRECTORIES: &str = "three-killed.tar.zst";
const BACKUP: &str = "backup.tar.zst";

const SCRIPT: &str = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
const SCRIPT_SHA1: &str = "8cd00688c05c46bde4a2e60658ef20a2e5c0b248";
const RANDOM_SCRIPT: &str = "redis.call('SET', KEYS[1], cjson.encode({math.random(1000), 2.5}))";
const LIBRARY: &str = "#!lua name=shop\n\
    redis.register_function('stock', function(keys) return redis.call('HLEN', keys[1]) end)";

/// Opens the directories twice, the second time as the program itself left them; returns the faults.
pub(super) fn check_directories(testbed: &Testbed, folder: &Path) -> io::Result<Vec<String>> {
    let expected = read_lines(&folder.join(EXPECTED))?;
    let mut cluster = nodes::prepare(testbed, Hosts::Three);
    nodes::unpack(&folder.join(DIRECTORIES), &cluster)?;
    let mut faults = Vec::new();
    for turn in ["first start", "second start"] {
        let mut found = dump(&mut nodes::start(&mut cluster));
        found.push(user_line(&cluster));
        faults.extend(differences(turn, &expected, &found));
        nodes::stop(&mut cluster, Signal::TERM);
    }
    Ok(faults)
}

/// Restores the backup into one new node; returns the faults.
pub(super) fn check_backup(testbed: &Testbed, folder: &Path) -> io::Result<Vec<String>> {
    let expected = read_lines(&folder.join(EXPECTED))?;
    let (_cluster, mut client) = restore(testbed, folder)?;
    // A backup has no users.
    let expected = expected.iter().filter(|line| !line.starts_with("user: "));
    Ok(differences("restored", &expected.cloned().collect::<Vec<_>>(), &dump(&mut client)))
}

/// One new node that holds the backup in `folder`.
pub(super) fn restore(testbed: &Testbed, folder: &Path) -> io::Result<(Cluster, Client)> {
    let (cluster, client) = start_empty_node(testbed);
    nodes::unpack(&folder.join(BACKUP), &cluster)?;
    ctl_on_backup(&cluster, "restore");
    Ok((cluster, client))
}

/// Starts a node into which a backup can be restored.
pub(super) fn start_empty_node(testbed: &Testbed) -> (Cluster, Client) {
    let mut cluster = testbed.prepare(Shape { nodes: 1, smp: 1 });
    cluster.serve_resp();
    cluster.set("resp-forward", true);
    cluster.set("memory", "256MiB");
    let client = nodes::start(&mut cluster);
    (cluster, client)
}

/// Writes the directories, the backup and what they hold into a new folder.
pub(super) fn record(testbed: &Testbed, folder: &Path) -> io::Result<()> {
    println!("recording all types and a backup");
    fs::create_dir(folder)?;
    let mut cluster = nodes::prepare(testbed, Hosts::Three);
    let mut client = nodes::start(&mut cluster);
    client.must("ACL SETUSER reader on >sesame ~early:* +@read", "+OK");
    assert_eq!(client.call(&["SCRIPT", "LOAD", SCRIPT]).to_string(), SCRIPT_SHA1);
    assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).to_string(), "shop");
    fill(&mut client, "early");
    cluster.ctl().done(&["join", "--wait"]);
    client.must("SELECT 0", "+OK");
    client.churn();
    fill(&mut client, "late");
    client.must("SWAPDB 1 3", "+OK");
    write_lines(
        &folder.join(EXPECTED),
        dump(&mut client).into_iter().chain([user_line(&cluster)]),
    )?;
    ctl_on_backup(&cluster, "backup");
    nodes::stop(&mut cluster, Signal::KILL);
    nodes::pack(&cluster, &folder.join(DIRECTORIES))?;
    archive::pack(cluster.directory(), &["backup".to_owned()], &folder.join(BACKUP))
}

fn ctl_on_backup(cluster: &Cluster, verb: &str) {
    let backup = cluster.directory().join("backup").display().to_string();
    let output = cluster.ctl().command(&[verb, &backup]).output().expect("the program runs");
    assert!(output.status.success(), "ctl {verb}: {output:?}");
}

/// Small and large values of every type in three databases, some written by scripts and transactions.
fn fill(client: &mut Client, part: &str) {
    let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let eval =
        |script: &str, rest| [vec!["EVAL".to_owned(), script.to_owned()], words(rest)].concat();
    for database in [0, 1, 15] {
        let mut commands = vec![words(format!("SELECT {database}"))];
        for size in [3, 200, 6000] {
            commands.extend(collections(&format!("{part}:{size}"), size).into_iter().map(words));
        }
        commands.extend([
            words(format!("GEOADD {part}:places 10.75 59.91 Oslo")),
            eval(SCRIPT, format!("1 {part}:count 7")),
            eval(RANDOM_SCRIPT, format!("1 {part}:chance")),
            words("MULTI".to_owned()),
            words(format!("LMOVE {part}:3:list {part}:3:list LEFT RIGHT")),
            words("EXEC".to_owned()),
            words(format!("SET {part}:moved:{database} away")),
            words(format!("MOVE {part}:moved:{database} 2")),
        ]);
        for command in commands {
            let reply = client.call(&command);
            assert!(!matches!(reply, Reply::Error(_)), "{:.80}: {reply}", command.join(" "));
        }
    }
}

/// The commands that make a collection of each type with about `size` elements.
fn collections(name: &str, size: u32) -> Vec<String> {
    let all = |element: fn(u32) -> String| (0..size).map(element).collect::<Vec<_>>().join(" ");
    let mut lines = vec![
        format!("HSET {name}:hash {}", all(|k| format!("field{k} {}", k * k))),
        format!("RPUSH {name}:list {}", all(|k| format!("job{k}"))),
        format!("LPOP {name}:list"),
        format!("SADD {name}:set {}", all(|k| format!("member{k}"))),
        format!("SPOP {name}:set"),
        format!("SADD {name}:numbers {}", all(|k| k.to_string())),
        format!("PEXPIREAT {name}:numbers {}", FAR_MS + i64::from(size)),
        format!("ZADD {name}:zset {}", all(|k| format!("{} player{k}", f64::from(k) / 7.0))),
        format!("PFADD {name}:sketch {}", all(|k| k.to_string())),
    ];
    lines.extend((0..size.min(300)).map(|k| format!("XADD {name}:stream {}-1 n {k}", k + 1)));
    lines.push(format!("XDEL {name}:stream 2-1"));
    lines
}

/// The lines of all keys, of the function and of the script.
fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = Vec::new();
    for database in 0..16 {
        client.must(&format!("SELECT {database}"), "+OK");
        let keys = client.ask("KEYS *");
        let mut keys: Vec<_> = keys.elements().iter().map(|key| latin1(bytes(key))).collect();
        keys.sort();
        for key in keys {
            let kind = client.ask(&format!("TYPE {key}")).to_string();
            let digest = sha256(content(client, &key, &kind).as_bytes());
            let expiry_ms = integer(&client.ask(&format!("PEXPIRETIME {key}")));
            lines.push(json!([database, key, kind, digest[..16], expiry_ms]).to_string());
        }
    }
    client.must("SELECT 0", "+OK");
    lines.push(format!("function: {}", shown(&client.ask("FCALL stock 1 early:200:hash"))));
    let script = client.ask(&format!("EVALSHA {SCRIPT_SHA1} 1 early:count 0"));
    lines.push(format!("script: {}", shown(&script)));
    lines
}

/// What the user gets with a wrong password, with the right one, for a read and for a write.
fn user_line(cluster: &Cluster) -> String {
    let mut client = Client::of(cluster);
    let lines =
        ["AUTH reader wrong", "AUTH reader sesame", "HLEN early:3:hash", "DEL early:3:hash"];
    format!("user: {}", lines.map(|line| shown(&client.ask(line))).join(" "))
}

/// A number without its colon, and an error without its wording.
pub(super) fn shown(reply: &Reply) -> String {
    reply.to_string().trim_start_matches(':').split(' ').next().unwrap_or_default().to_owned()
}

/// The text that a key's digest is of. It is how Python prints lists, tuples and bytes, as in the first recording.
pub(super) fn content(client: &mut Client, key: &str, kind: &str) -> String {
    let reply = client.ask(&match kind {
        "+string" => format!("GET {key}"),
        "+hash" => format!("HGETALL {key}"),
        "+list" => format!("LRANGE {key} 0 -1"),
        "+set" => format!("SMEMBERS {key}"),
        "+zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        "+stream" => format!("XRANGE {key} - +"),
        _ => panic!("{key} has the type {kind}"),
    });
    let mut entries: Vec<_> = match kind {
        "+hash" => reply.elements().chunks(2).collect(),
        "+set" => reply.elements().chunks(1).collect(),
        _ => return literal(&reply),
    };
    entries.sort_by_key(|entry| bytes(&entry[0]));
    list(entries.into_iter().map(|entry| match entry {
        [field, value] => format!("({}, {})", literal(field), literal(value)),
        _ => literal(&entry[0]),
    }))
}

pub(super) fn literal(reply: &Reply) -> String {
    let bytes = match reply {
        Reply::Array(elements) => return list(elements.iter().map(literal)),
        Reply::Integer(number) => return number.to_string(),
        Reply::Null | Reply::NullArray => return "None".to_owned(),
        _ => bytes(reply),
    };
    let quote = if bytes.contains(&b'\'') && !bytes.contains(&b'"') { '"' } else { '\'' };
    let mut text = format!("b{quote}");
    for &byte in bytes {
        match char::from(byte) {
            sign @ ('\'' | '"') if sign != quote => text.push(sign),
            _ => write!(text, "{}", byte.escape_ascii()).expect("a string has room"),
        }
    }
    text.push(quote);
    text
}

pub(super) fn list(elements: impl Iterator<Item = String>) -> String {
    format!("[{}]", elements.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_those_of_python() {
        let strings = [&b"a\0\t\n\r\\\x7f\xff"[..], b"'", b"\"", b"'\""];
        let reply = Reply::Array(strings.map(|bytes| Reply::Bulk(bytes.to_vec())).into());
        assert_eq!(literal(&reply), r#"[b'a\x00\t\n\r\\\x7f\xff', b"'", b'"', b'\'"']"#);
    }
}
