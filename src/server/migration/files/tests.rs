//! Tests that replay append-only logs written as text, and check the resulting keys.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use sunstar_rdb::{Collection, Item, Record, Type, TypeName, Value};

use super::commands::{Argv, parse_aof_commands};
use super::manifest::parse_manifest_entries;
use super::replay::{ALL_DATABASES, AofReplay};
use super::translation::translate_command;
use crate::selection::ImportAction;
use crate::skipped::SkipLog;
use crate::target::KeyContent;

const NOW_MS: i64 = 1_000_000;

fn split_words(line: &str) -> Argv {
    line.split(' ').map(Into::into).collect()
}

fn key_item(database: u64, name: &str, value: Value, expiry_ms: Option<i64>) -> Item {
    Item::Key(Record { database, key: Some(name.into()), value, expiry_ms })
}

fn string_item(database: u64, name: &str) -> Item {
    key_item(database, name, Value::String(b"1".into()), None)
}

/// Replays `log` on top of `base`. Returns the sorted keys, followed by the report of skipped items.
fn replay_log(base: &[Item], log: &str) -> String {
    let (mut replay, mut skipped) = (AofReplay::new(NOW_MS), SkipLog::new(None, true).unwrap());
    log.split("; ").for_each(|line| replay.record_command_keys(split_words(line)));
    for item in base {
        replay.load_if_needed(item.clone(), &mut skipped).unwrap();
    }
    log.split("; ").for_each(|line| replay.run_command(split_words(line), &mut skipped).unwrap());
    let untouched = base.iter().filter_map(|item| replay.keep_if_not_replayed(item.clone()));
    let selected = untouched
        .map(|item| ALL_DATABASES.action_for_item(item, sunstar_rdb::Decoding::Whole).unwrap());
    let mut found: Vec<_> = selected.map(describe_action).collect();
    let keep = |selected| {
        found.push(describe_action(selected));
        Ok(())
    };
    replay.for_each_key(ALL_DATABASES, keep).unwrap();
    found.sort();
    found.extend(skipped.to_string().lines().map(str::to_owned));
    found.join("; ")
}

fn describe_action(selected: ImportAction) -> String {
    let write = match selected {
        ImportAction::Write(write) if write.expiry_ms.is_some_and(|it| it <= NOW_MS) => {
            return format!("{} expired", write.key.escape_ascii());
        }
        ImportAction::Write(write) => write,
        ImportAction::Skip(skip) => {
            return format!("{} lost: {}", skip.name.escape_ascii(), skip.reason);
        }
        ImportAction::Library(_) => return "library".to_owned(),
    };
    let value = match write.content {
        KeyContent::String(value) => value,
        KeyContent::Collection(it) if it.kind() == Type::Stream => {
            format!("{} entries", it.elements().len() - 1).into()
        }
        KeyContent::Collection(it) => it.elements().flatten().flatten().copied().collect(),
        KeyContent::Deleted | KeyContent::Dump(_) => unreachable!(),
    };
    let mut text =
        format!("{}/{}={}", write.database, write.key.escape_ascii(), value.escape_ascii());
    write.expiry_ms.iter().for_each(|expiry| write!(text, "@{expiry}").unwrap());
    text
}

#[test]
fn nothing_expires_before_the_end_of_the_log() {
    let base = [key_item(0, "old", Value::String(b"1".into()), Some(5))];
    let log = "INCR old; PEXPIREAT old 2000000; SET a x PXAT 7; APPEND a y; PERSIST a; SET b x; PEXPIREAT b 9";
    assert_eq!(replay_log(&base, log), "0/a=xy; 0/old=2@2000000; b expired");
    let lifetimes = "SETEX a 1 x; SET b x PX 5; SET c x; EXPIRE c 2; SET d x; EXPIRE d -1";
    assert_eq!(replay_log(&[], lifetimes), "0/a=x@1001000; 0/b=x@1000005; 0/c=x@1002000");
}

#[test]
fn commands_span_slots_and_databases() {
    let mut list = Collection::new(Type::List);
    list.push(b"", b"p");
    let list = key_item(0, "l", Value::Collection(list), None);
    let base = [list, string_item(0, "weight_p"), string_item(2, "m")];
    let log = "RPUSH l q; LMOVE l k RIGHT LEFT; SORT l BY nosort GET weight_* STORE s; SELECT 2; MOVE m 3";
    assert_eq!(replay_log(&base, log), "0/k=q; 0/l=p; 0/s=1; 0/weight_p=1; 3/m=1");
}

#[test]
fn a_command_may_have_a_long_reply() {
    let log = format!("RPUSH l {} short; LPOP l", "x".repeat(3 << 20));
    assert_eq!(replay_log(&[], &log), "0/l=short");
}

#[test]
fn flushdb_and_swapdb_also_apply_to_snapshot_only_keys() {
    let base = [string_item(0, "a"), string_item(1, "b"), string_item(2, "c"), string_item(0, "n")];
    let log = "SWAPDB 0 1; SET gone 1; FLUSHDB; SWAPDB 1 5; SELECT 5; INCR n";
    assert_eq!(replay_log(&base, log), "2/c=1; 5/a=1; 5/n=2");
    assert_eq!(replay_log(&base, "INCR n; FLUSHALL; INCR n"), "0/n=1");
}

#[test]
fn unimportable_key_is_reported_under_its_final_name() {
    let log = "HSET h f 1; XGROUP CREATE h g 0; HSET h g 2; RENAME h renamed; \
               XGROUP CREATE deleted g 0; DEL deleted; XGROUP CREATE set g 0; SET set 1; \
               XGROUP CREATE due g 0; PEXPIREAT due 9";
    assert_eq!(
        replay_log(&[], log),
        "0/set=1; due expired; renamed lost: command XGROUP (WRONGTYPE Operation against a key holding the wrong kind of value)"
    );
    let base = [key_item(0, "s", Value::Unsupported(TypeName("new".into())), None)];
    assert_eq!(replay_log(&base, "BITOP OR t s"), "s lost: type new; t lost: type new");
    let expected = "s lost: command INCR (ERR value is not an integer or out of range)";
    assert_eq!(replay_log(&[], "SET s x; INCR s"), expected);
}

#[test]
fn a_large_hash_is_rebuilt_with_its_deadlines() {
    let mut hash = Collection::new(Type::Hash);
    for number in 0..9_000_u64 {
        let deadline = number % 3 * (NOW_MS.cast_unsigned() + number);
        hash.push_field_with_expiry(number.to_string().as_bytes(), &[7; 30], deadline);
    }
    let fields = |hash: &Collection| -> BTreeSet<_> {
        hash.elements().map(|it| it.map(<[u8]>::to_vec)).zip(hash.field_expiries()).collect()
    };
    let calls = crate::collections::to_commands(b"h", &hash, None);
    assert_eq!(fields(&replay_into_collection(calls)), fields(&hash));
}

fn replay_into_collection(calls: impl Iterator<Item = Vec<u8>>) -> Collection {
    let (mut machine, mut found) = (super::replay_machine::ReplayMachine::new(), None);
    calls.for_each(|call| _ = machine.execute(0, &call).unwrap());
    let keep = |record: Record| {
        found = Some(record.value);
        Ok(())
    };
    machine.for_each_key(keep).unwrap();
    let Some(Value::Collection(collection)) = found else { panic!("{found:?}") };
    collection
}

#[test]
fn a_large_stream_is_rebuilt_with_all_that_is_pending() {
    let rest = "XGROUP CREATE s g 0;XREADGROUP GROUP g c COUNT 4 STREAMS s >;XREADGROUP GROUP g d STREAMS s >;\
                XCLAIM s g d 0 3;XNACK s g FATAL IDS 2 7 6;XDEL s 4 9;XTRIM s MINID 3;XGROUP CREATE s h $";
    let additions = (1..10).map(|id| format!("XADD s {id} f {}", "x".repeat(90_000)));
    let lines = additions.chain(rest.split(';').map(str::to_owned));
    let stream = replay_into_collection(lines.map(|it| sunstar_base::call::call_of(it.split(' '))));
    let calls: Vec<_> = crate::collections::to_commands(b"s", &stream, None).collect();
    assert!(calls.len() > 2 && stream.stream_state().groups[0].pending.len() == 9);
    let copy = replay_into_collection(calls.into_iter());
    assert_eq!(copy.stream_state(), stream.stream_state());
    assert!(copy.elements().eq(stream.elements()));
}

#[test]
fn a_repeated_xadd_adds_and_trims_nothing() {
    let log = "XADD s IDMP p 1 1-1 a 1; XADD s IDMP p 1 * a 1; XADD s IDMPAUTO p 2-1 a 1; \
               XADD s IDMPAUTO p MAXLEN 0 * a 1";
    assert_eq!(replay_log(&[], log), "0/s=2 entries");
}

#[test]
fn keepttl_on_a_placeholder_is_reported_as_skipped() {
    let log = "XADD s 1-1 a 1; PEXPIREAT s 2000000; XSETID s x; SET s v KEEPTTL";
    assert_eq!(
        replay_log(&[], log),
        "s lost: command XSETID (ERR Invalid stream ID specified as stream command argument)"
    );
}

#[test]
fn command_with_unknown_keys_is_always_reported() {
    assert_eq!(
        replay_log(&[], "JSON.SET j $ 1; DEL j; EVAL code 0"),
        "skipped, command EVAL: 0, and 1 later changes (such as \"code\"); \
         skipped, command JSON.SET: 0, and 1 later changes (such as \"j\")"
    );
    assert_eq!(
        replay_log(&[], "SELECT 16; MSET a 1; DEL b; MOVE a 0"),
        "a lost: database 16; skipped, database 16: 0, and 1 later changes (such as \"a\")"
    );
}

#[test]
fn newer_redis_syntax_is_translated_to_supported_commands() {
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
        let expected: Vec<_> = plain.split("; ").map(split_words).collect();
        assert_eq!(translate_command(split_words(logged), NOW_MS), expected, "{logged}");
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
        let parsed_bytes = parse_aof_commands(&log.as_bytes()[..cut]).unwrap().1;
        assert_eq!(parsed_bytes, whole as u64, "cut at {cut}");
    }
    let commands = parse_aof_commands(log.as_bytes()).unwrap().0;
    assert_eq!(commands, ["DEL \r\n", "INCR a"].map(split_words));
    for damaged in ["\0\0\0", "*0\r\n", "*1\r\n$-1\r\n", "*1\r\n$1\r\nabc", "*1\n"] {
        assert_eq!(parse_aof_commands(damaged.as_bytes()), None, "{damaged:?}");
    }
}

#[test]
fn a_manifest_names_files_of_its_own_directory() {
    let manifest = "# log\nfile \"my log.1\" seq 1 type i startoffset 0\nfile ../a seq 1 type b\n";
    assert_eq!(parse_manifest_entries(manifest), [Some(("my log.1", "i")), None]);
}
