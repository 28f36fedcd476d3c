//! Logs in words, and the keys that they leave.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use sunstar_rdb::{Collection, Item, Kind, Record, Type, Value};

use super::commands::{Words, log_commands};
use super::dialect::translate;
use super::manifest::manifest_parts;
use super::replay::{EVERYTHING, Replay};
use crate::selection::Selected;
use crate::skipped::Skipped;
use crate::target::Content;

const NOW_MS: i64 = 1_000_000;

fn words(line: &str) -> Words {
    line.split(' ').map(Into::into).collect()
}

fn key(database: u64, name: &str, value: Value, expiry_ms: Option<i64>) -> Item {
    Item::Key(Record { database, key: Some(name.into()), value, expiry_ms })
}

fn string(database: u64, name: &str) -> Item {
    key(database, name, Value::String(b"1".into()), None)
}

/// The keys in order, then what was reported on the way.
fn after(base: &[Item], log: &str) -> String {
    let (mut replay, mut skipped) = (Replay::new(NOW_MS), Skipped::new(None, true).unwrap());
    log.split("; ").for_each(|line| replay.expect(words(line)));
    for item in base {
        replay.load(item.clone(), &mut skipped).unwrap();
    }
    log.split("; ").for_each(|line| replay.run(words(line), &mut skipped).unwrap());
    let mut found = Vec::new();
    let untouched = base.iter().filter_map(|item| replay.untouched(item.clone()));
    found.extend(untouched.map(|item| shown(EVERYTHING.item(item).unwrap())));
    let keep = |selected| {
        found.push(shown(selected));
        Ok(())
    };
    replay.for_each(EVERYTHING, keep).unwrap();
    found.sort();
    found.extend(skipped.to_string().lines().map(str::to_owned));
    found.join("; ")
}

fn shown(selected: Selected) -> String {
    let write = match selected {
        Selected::Write(write) if write.expiry_ms.is_some_and(|it| it <= NOW_MS) => {
            return format!("{} expired", write.key.escape_ascii());
        }
        Selected::Write(write) => write,
        Selected::Skip(skip) => {
            return format!("{} lost: {}", skip.name.escape_ascii(), skip.reason);
        }
        Selected::Library(_) => return "library".to_owned(),
    };
    let value = match write.content {
        Content::String(value) => value,
        Content::Collection(it) if it.kind() == Type::Stream => {
            format!("{} entries", it.elements().len() - 1).into()
        }
        Content::Collection(it) => it.elements().flatten().flatten().copied().collect(),
        Content::None => unreachable!(),
    };
    let mut text =
        format!("{}/{}={}", write.database, write.key.escape_ascii(), value.escape_ascii());
    write.expiry_ms.iter().for_each(|date| write!(text, "@{date}").unwrap());
    text
}

#[test]
fn nothing_expires_before_the_end_of_the_log() {
    let base = [key(0, "old", Value::String(b"1".into()), Some(5))];
    let log = "INCR old; PEXPIREAT old 2000000; SET a x PXAT 7; APPEND a y; PERSIST a; SET b x; PEXPIREAT b 9";
    assert_eq!(after(&base, log), "0/a=xy; 0/old=2@2000000; b expired");
    let lifetimes = "SETEX a 1 x; SET b x PX 5; SET c x; EXPIRE c 2; SET d x; EXPIRE d -1";
    assert_eq!(after(&[], lifetimes), "0/a=x@1001000; 0/b=x@1000005; 0/c=x@1002000");
}

#[test]
fn commands_span_slots_and_databases() {
    let mut list = Collection::new(Type::List);
    list.push(b"", b"p");
    let base = [key(0, "l", Value::Collection(list), None), string(0, "weight_p"), string(2, "m")];
    let log = "RPUSH l q; LMOVE l k RIGHT LEFT; SORT l BY nosort GET weight_* STORE s; SELECT 2; MOVE m 3";
    assert_eq!(after(&base, log), "0/k=q; 0/l=p; 0/s=1; 0/weight_p=1; 3/m=1");
}

#[test]
fn a_command_may_have_a_long_reply() {
    let log = format!("RPUSH l {} short; LPOP l", "x".repeat(3 << 20));
    assert_eq!(after(&[], &log), "0/l=short");
}

#[test]
fn flushes_and_swaps_reach_the_keys_that_no_command_names() {
    let base = [string(0, "a"), string(1, "b"), string(2, "c"), string(0, "n")];
    let log = "SWAPDB 0 1; SET gone 1; FLUSHDB; SWAPDB 1 5; SELECT 5; INCR n";
    assert_eq!(after(&base, log), "2/c=1; 5/a=1; 5/n=2");
    assert_eq!(after(&base, "INCR n; FLUSHALL; INCR n"), "0/n=1");
}

#[test]
fn a_key_that_cannot_be_followed_is_named_wherever_it_ends_up() {
    let log = "HSET h f 1; XGROUP CREATE h g 0; HSET h g 2; RENAME h renamed; \
               XGROUP CREATE deleted g 0; DEL deleted; XGROUP CREATE set g 0; SET set 1; \
               XGROUP CREATE due g 0; PEXPIREAT due 9";
    assert_eq!(
        after(&[], log),
        "0/set=1; due expired; renamed lost: command XGROUP (WRONGTYPE Operation against a key holding the wrong kind of value)"
    );
    let base = [key(0, "s", Value::Unsupported(Kind("new".into())), None)];
    assert_eq!(after(&base, "BITOP OR t s"), "s lost: type new; t lost: type new");
    assert_eq!(
        after(&[], "SET s x; INCR s"),
        "s lost: command INCR (ERR value is not an integer or out of range)"
    );
}

#[test]
fn a_large_hash_is_rebuilt_with_its_deadlines() {
    let mut hash = Collection::new(Type::Hash);
    for number in 0..9_000_u64 {
        hash.push_until(
            number.to_string().as_bytes(),
            &[7; 30],
            number % 3 * (NOW_MS.cast_unsigned() + number),
        );
    }
    let fields = |hash: &Collection| -> BTreeSet<_> {
        hash.elements().map(|it| it.map(<[u8]>::to_vec)).zip(hash.deadlines()).collect()
    };
    let calls = crate::collections::calls(b"h", &hash, None);
    assert_eq!(fields(&collection_after(calls)), fields(&hash));
}

fn collection_after(calls: impl Iterator<Item = Vec<u8>>) -> Collection {
    let (mut machine, mut found) = (super::machine::Machine::new(), None);
    calls.for_each(|call| _ = machine.call(0, &call).unwrap());
    machine
        .for_each(|record| {
            found = Some(record.value);
            Ok(())
        })
        .unwrap();
    let Some(Value::Collection(collection)) = found else { panic!("{found:?}") };
    collection
}

#[test]
fn a_large_stream_is_rebuilt_with_all_that_is_pending() {
    let rest = "XGROUP CREATE s g 0;XREADGROUP GROUP g c COUNT 4 STREAMS s >;XREADGROUP GROUP g d STREAMS s >;\
                XCLAIM s g d 0 3;XNACK s g FATAL IDS 2 7 6;XDEL s 4 9;XTRIM s MINID 3;XGROUP CREATE s h $";
    let additions = (1..10).map(|id| format!("XADD s {id} f {}", "x".repeat(90_000)));
    let lines = additions.chain(rest.split(';').map(str::to_owned));
    let stream = collection_after(lines.map(|it| sunstar_base::call::call_of(it.split(' '))));
    let calls: Vec<_> = crate::collections::calls(b"s", &stream, None).collect();
    assert!(calls.len() > 2 && stream.stream_state().groups[0].pending.len() == 9);
    let copy = collection_after(calls.into_iter());
    assert_eq!(copy.stream_state(), stream.stream_state());
    assert!(copy.elements().eq(stream.elements()));
}

#[test]
fn a_repeated_xadd_adds_and_trims_nothing() {
    let log = "XADD s IDMP p 1 1-1 a 1; XADD s IDMP p 1 * a 1; XADD s IDMPAUTO p 2-1 a 1; \
               XADD s IDMPAUTO p MAXLEN 0 * a 1";
    assert_eq!(after(&[], log), "0/s=2 entries");
}

#[test]
fn a_lost_expiry_is_not_kept_as_none() {
    let log = "XADD s 1-1 a 1; PEXPIREAT s 2000000; XSETID s x; SET s v KEEPTTL";
    assert_eq!(
        after(&[], log),
        "s lost: command XSETID (ERR Invalid stream ID specified as stream command argument)"
    );
}

#[test]
fn a_command_of_unknown_reach_is_always_reported() {
    assert_eq!(
        after(&[], "JSON.SET j $ 1; DEL j; EVAL code 0"),
        "skipped, command EVAL: 0, and 1 later changes (such as \"code\"); \
         skipped, command JSON.SET: 0, and 1 later changes (such as \"j\")"
    );
    assert_eq!(
        after(&[], "SELECT 16; MSET a 1; DEL b; MOVE a 0"),
        "a lost: database 16; skipped, database 16: 0, and 1 later changes (such as \"a\")"
    );
}

#[test]
fn newer_spellings_become_commands_that_sunstar_has() {
    for (logged, plain) in [
        ("MSETEX 2 a 1 b 2 NX PXAT 7", "SET a 1 PXAT 7; SET b 2 PXAT 7"),
        ("SET a 1 IFEQ EX KEEPTTL", "SET a 1 KEEPTTL"),
        (
            "XADD s ACKED IDMP p i MAXLEN = 5 LIMIT 9 1-1 LIMIT 1",
            "XADD s ACKED MAXLEN = 5 1-1 LIMIT 1",
        ),
        ("XTRIM s MINID = 3-0 LIMIT 9 DELREF", "XTRIM s MINID = 3-0 DELREF"),
        ("HSETEX h FIELDS 1 a 1 PXAT 7", "HSETEX h FIELDS 1 a 1 PXAT 7"),
    ] {
        let expected: Vec<_> = plain.split("; ").map(words).collect();
        assert_eq!(translate(words(logged), NOW_MS), expected, "{logged}");
    }
}

#[test]
fn a_log_that_is_cut_anywhere_ends_with_its_last_whole_transaction() {
    let pieces = [
        "#TS:1\r\n",
        "*2\r\n$3\r\ndel\r\n$2\r\n\r\n\r\n",
        "*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\n#TS:2\r\n*1\r\n$4\r\nexec\r\n",
    ];
    let log = pieces.concat();
    let ends = [0, 1, 2, 3].map(|count| pieces[..count].concat().len());
    for cut in 0..=log.len() {
        let whole = ends.into_iter().rfind(|&end| end <= cut).unwrap();
        assert_eq!(log_commands(&log.as_bytes()[..cut]).unwrap().1, whole as u64, "cut at {cut}");
    }
    assert_eq!(log_commands(log.as_bytes()).unwrap().0, [words("DEL \r\n"), words("INCR a")]);
    for damaged in ["\0\0\0", "*0\r\n", "*1\r\n$-1\r\n", "*1\r\n$1\r\nabc", "*1\n"] {
        assert_eq!(log_commands(damaged.as_bytes()), None, "{damaged:?}");
    }
}

#[test]
fn a_manifest_names_files_of_its_own_directory() {
    let manifest = "# log\nfile \"my log.1\" seq 1 type i startoffset 0\nfile ../a seq 1 type b\n";
    assert_eq!(manifest_parts(manifest), [Some(("my log.1", "i")), None]);
}
