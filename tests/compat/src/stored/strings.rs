//! Directories with snapshots, strings, expiries and sessions.
//!
//! A set has three files. `SET.tar.zst` holds the directories. `SET.expected` has a line of JSON for each key: name,
//! value, expiry. `SET.sessions` has one for each `ONCE`: key, session, sequence, command, argument, reply.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use serde_json::json;
use sunstar_testbed::resp::Reply;
use sunstar_testbed::{Signal, Testbed};

use super::nodes::{self, Client, FAR_MS, Hosts, bytes, integer};
use super::{differences, latin1, sha256};
use crate::release::{read_lines, write_lines};

/// The name of each set, its nodes, and the signal that ended them.
pub(super) const SETS: [(&str, Hosts, Signal); 4] = [
    ("one-killed", Hosts::One, Signal::KILL),
    ("one-stopped", Hosts::One, Signal::TERM),
    ("three-killed", Hosts::Three, Signal::KILL),
    ("three-stopped", Hosts::Three, Signal::TERM),
];

const HOUR_MS: i64 = 3_600_000;

/// Keys with a date of expiry in each part of a set.
const EXPIRING: i64 = 40;

/// A line of `SET.sessions`.
type Once = (String, String, u64, String, String, i64);

/// Opens a set twice, the second time as the program itself left it; returns the faults.
pub(super) fn check(testbed: &Testbed, set: &Path, hosts: Hosts) -> io::Result<Vec<String>> {
    let mut expected = read_lines(&set.with_extension("expected"))?;
    let asked = read_lines(&set.with_extension("sessions"))?;
    let asked: Vec<Once> =
        asked.iter().map(|it| serde_json::from_str(it)).collect::<Result<_, _>>()?;
    let mut cluster = nodes::prepare(testbed, hosts);
    nodes::unpack(&set.with_extension("tar.zst"), &cluster)?;
    // Sessions last a day, and their names begin with the time at which they were opened.
    let opened_ms = asked[0].1.split('-').next().and_then(|time| time.parse::<i64>().ok());
    let opened_ms = opened_ms.expect("the name of a session");
    let clocks = nodes::shift_clocks(&mut cluster, opened_ms + HOUR_MS);
    // A single node is quick to start, so it also shows that the sessions end.
    let turns = ["first start", "second start", "start after two days"];
    let turns = if hosts == Hosts::One { &turns[..] } else { &turns[..2] };
    let mut faults = Vec::new();
    for (number, turn) in turns.iter().enumerate() {
        let has_expired = number == 2;
        if has_expired {
            clocks[0].set_offset_ms(opened_ms + 48 * HOUR_MS - nodes::now_ms());
        }
        let mut client = nodes::start(&mut cluster);
        faults.extend(differences(turn, &expected, &dump(&mut client)));
        faults.extend(repeat(&mut client, &asked, has_expired).map(|it| format!("{turn}: {it}")));
        let after = format!("{turn}, after the sessions");
        faults.extend(differences(&after, &expected, &dump(&mut client)));
        let key = format!("written by the {turn}");
        assert_eq!(client.call(&["SET", &key, "new"]).to_string(), "+OK", "{key}");
        expected.push(line(key.as_bytes(), b"new", -1));
        nodes::stop(&mut cluster, Signal::TERM);
    }
    Ok(faults)
}

/// Writes all sets into a new folder.
pub(super) fn record(testbed: &Testbed, folder: &Path) -> io::Result<()> {
    fs::create_dir(folder)?;
    for (name, hosts, signal) in SETS {
        println!("recording {name}");
        let (mut cluster, began) = (nodes::prepare(testbed, hosts), Instant::now());
        let client = nodes::start(&mut cluster);
        let mut writer = Writer { client, keys: BTreeMap::new(), asked: Vec::new() };
        writer.fill("early");
        if hosts == Hosts::Three {
            cluster.ctl().done(&["join", "--lanes", "3", "--wait"]);
            writer.note_moved_dates("early", began);
        }
        writer.client.churn();
        writer.fill("late");
        nodes::stop(&mut cluster, signal);
        let set = folder.join(name);
        nodes::pack(&cluster, &set.with_extension("tar.zst"))?;
        write_lines(&set.with_extension("expected"), writer.keys.into_values())?;
        let asked = writer.asked.iter().map(|once| json!(once).to_string());
        write_lines(&set.with_extension("sessions"), asked)?;
    }
    Ok(())
}

/// A line for each key that the cluster has.
fn dump(client: &mut Client) -> Vec<String> {
    let (mut keys, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let reply = client.ask(&format!("SCAN {cursor} COUNT 1000"));
        let [next, some] = reply.elements() else { panic!("SCAN: {reply}") };
        keys.extend(some.elements().iter().map(|key| bytes(key).to_vec()));
        cursor = next.to_string();
        if cursor == "0" {
            break;
        }
    }
    let keys = Vec::from_iter(keys);
    let [values, expiries] = ["GET", "PEXPIRETIME"].map(|it| client.call_for_each(it, &keys));
    let found = keys.iter().zip(values).zip(expiries);
    found.map(|((key, value), expiry)| line(key, bytes(&value), integer(&expiry))).collect()
}

fn line(key: &[u8], value: &[u8], expiry_ms: i64) -> String {
    let shown = match value.len() {
        ..=200 => latin1(value),
        length => format!("{length} bytes {}", sha256(value)),
    };
    json!([latin1(key), shown, expiry_ms]).to_string()
}

/// Sends every `ONCE` again; returns the fault if a reply is not the one that the release gave.
fn repeat(client: &mut Client, asked: &[Once], has_expired: bool) -> Option<String> {
    let mut wrong = Vec::new();
    for once @ (key, session, sequence, command, argument, told) in asked {
        let reply =
            client.ask(&format!("ONCE {key} {session} {sequence} {command} {key} {argument}"));
        let is_right = match &reply {
            Reply::Error(text) => has_expired && text.starts_with("SESSION_EXPIRED"),
            reply => !has_expired && *reply == Reply::Integer(*told),
        };
        if !is_right {
            wrong.push(format!("{once:?} is answered {reply}"));
        }
    }
    Some(format!("{} of {} repeated commands differ: {}", wrong.len(), asked.len(), wrong.first()?))
}

/// Writes a bit of everything, and notes what must be there without asking the server, except for the dates of slots that have moved.
struct Writer {
    client: Client,
    /// The lines of `SET.expected`, by key.
    keys: BTreeMap<Vec<u8>, String>,
    asked: Vec<Once>,
}

impl Writer {
    fn fill(&mut self, part: &str) {
        self.fill_texts(part);
        for number in 0..EXPIRING {
            let (key, expiry_ms) = (format!("{part}:expiring:{number}"), FAR_MS + number);
            self.client.must(&format!("SET {key} {number} PXAT {expiry_ms}"), "+OK");
            self.note(&key, number.to_string(), expiry_ms);
            self.client.must(&format!("SET {part}:gone:{number} x PX 50"), "+OK");
            self.client.must(&format!("SET {part}:deleted:{number} x"), "+OK");
            self.client.must(&format!("DEL {part}:deleted:{number}"), ":1");
        }
        self.client.must(&format!("INCRBY {part}:count 1"), ":1");
        self.client.must(&format!("DECRBY {part}:count 42"), ":-41");
        self.note(format!("{part}:count"), "-41", -1);
        self.client.must(&format!("INCRBYFLOAT {part}:float 2.5"), "2.5");
        self.note(format!("{part}:float"), "2.5", -1);
        self.client.must(&format!("SETBIT {part}:bits 77 1"), ":0");
        self.note(format!("{part}:bits"), b"\0\0\0\0\0\0\0\0\0\x04", -1);
        self.client.must("MULTI", "+OK");
        for key in ["a", "b"].map(|name| format!("{{{part}:tag}}{name}")) {
            self.client.must(&format!("APPEND {key} together"), "+QUEUED");
            self.note(key, "together", -1);
        }
        self.client.must("EXEC", ":8 :8");
        (0..12).for_each(|number| {
            self.fill_session(&format!("{part}:once:{number}"), number % 2 == 1);
        });
    }

    /// A slot that moves may shift its dates by its time in transit (`docs/redis.md`). Only the server knows how long that
    /// was, but it was no longer than the cluster has run.
    fn note_moved_dates(&mut self, part: &str, began: Instant) {
        for number in 0..EXPIRING {
            let key = format!("{part}:expiring:{number}");
            let expiry_ms = integer(&self.client.ask(&format!("PEXPIRETIME {key}")));
            let shift_ms = u128::from(expiry_ms.abs_diff(FAR_MS + number));
            assert!(shift_ms <= began.elapsed().as_millis(), "{key} expires at {expiry_ms}");
            self.note(&key, number.to_string(), expiry_ms);
        }
    }

    fn fill_texts(&mut self, part: &str) {
        let usual = (0..150).map(|number| {
            let value = format!("value {number} ").repeat(number % 20 + 1);
            (format!("{part}:text:{number}").into_bytes(), value.into_bytes())
        });
        let odd = [
            ("empty".into(), Vec::new()),
            ("bytes".into(), (0..=255).collect()),
            (vec![b'k'; 16_384], "longest key".into()),
            (b"\0\r\n\xff".into(), "odd key".into()),
            ("longest value".into(), vec![b'v'; 1 << 20]),
            ("ключ".into(), "значение".into()),
        ];
        for (key, value) in usual.chain(odd) {
            assert_eq!(self.client.call(&[&b"SET"[..], &key, &value]).to_string(), "+OK");
            self.note(key, value, -1);
        }
    }

    fn fill_session(&mut self, key: &str, counts: bool) {
        let session = self.client.ask("SESSION OPEN").to_string();
        for sequence in 1..=5_u32 {
            let (command, argument, reply) = if counts {
                ("INCRBY", "10".to_owned(), sequence * 10)
            } else {
                ("APPEND", format!("{sequence};"), sequence * 2)
            };
            let line = format!("ONCE {key} {session} {sequence} {command} {key} {argument}");
            self.client.must(&line, &format!(":{reply}"));
            let (key, session) = (key.to_owned(), session.clone());
            self.asked.push((
                key,
                session,
                sequence.into(),
                command.into(),
                argument,
                reply.into(),
            ));
        }
        self.note(key, if counts { "50" } else { "1;2;3;4;5;" }, -1);
    }

    fn note(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, expiry_ms: i64) {
        self.keys.insert(key.as_ref().to_vec(), line(key.as_ref(), value.as_ref(), expiry_ms));
    }
}
