//! Tests that each allowed difference from Redis does not excuse other, planted differences.

use super::*;

/// The time between the node's first command and Redis' last reply.
const ELAPSED_MS: i64 = 40;

/// Judges `ours` as the node's reply to the last of `lines`. Replies are written as for [`reply::of`].
fn verdict(lines: &str, ours: &str, theirs: &str, probe: &str) -> Verdict {
    let names = |names: &str| names.split(' ').map(str::to_owned).collect();
    let catalogue = Catalogue {
        ours: names("get once wait module module|list acl|save"),
        theirs: names("get debug wait module module|list module|load acl|save"),
    };
    let lines: Vec<_> = lines.split("; ").map(words).collect();
    let (line, earlier) = lines.split_last().unwrap();
    let [ours, theirs, probe] = [ours, theirs, probe].map(reply::of);
    assert_eq!(super::probe(line).is_some(), !probe.is_empty(), "{lines:?}");
    judge(&Case {
        line,
        ours: &ours,
        theirs: &theirs,
        probes: if probe.is_empty() { Vec::new() } else { vec![&probe] },
        is_queued: false,
        earlier,
        elapsed_ms: ELAPSED_MS,
        catalogue: &catalogue,
    })
}

/// Beside Redis' `[reply, probe]`, `exception` excuses the first of `ours` and none of the others.
#[track_caller]
fn excuses_only(exception: Exception, lines: &str, [theirs, probe]: [&str; 2], ours: &[&str]) {
    assert_eq!(verdict(lines, ours[0], theirs, probe), Verdict::Excused(exception), "{lines}");
    for planted in &ours[1..] {
        fails(lines, [theirs, probe], planted);
    }
}

#[track_caller]
fn fails(lines: &str, [theirs, probe]: [&str; 2], planted: &str) {
    assert_eq!(verdict(lines, planted, theirs, probe), Verdict::Different, "{lines}: {planted}");
}

fn error(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end().replace(' ', "·")
}

#[test]
fn the_manual_lists_every_exception() {
    let page = include_str!("../../../../../docs/redis.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| Exception |")).skip(2);
    let name = |row: &str| row.split('|').nth(1).unwrap().replace([' ', '`'], "").to_lowercase();
    let listed: Vec<_> = rows.take_while(|line| line.starts_with('|')).map(name).collect();
    assert_eq!(listed, ALL.iter().map(|it| format!("{it:?}").to_lowercase()).collect::<Vec<_>>());
}

#[test]
fn lifetimes_differ_by_the_time_that_passed_in_their_own_unit() {
    let lifetime =
        |line, theirs, ours: &[&str]| excuses_only(Exception::Lifetime, line, theirs, ours);
    lifetime("PTTL k", [":9990", ":9990"], &[":9960", ":9900", ":10050", ":-1", ":-2"]);
    lifetime("TTL k", [":10", ":9510"], &[":9", ":8", ":11", ":4000"]);
    fails("TTL k", [":10", ":9990"], ":9");
    fails("TTL k", [":-1", ":-1"], ":1");
    lifetime("PEXPIRETIME k", [":70000", ":70000"], &[":69970", ":69900", ":70030"]);
    lifetime("EXPIRETIME k", [":70", ":69510"], &[":69", ":68", ":71"]);
    fails("EXPIRETIME k", [":70", ":70000"], ":69");
    let last = [":9223372036854776", ":9223372036854775807"];
    let lines = "PEXPIREAT k 9223372036854775807; EXPIRETIME k";
    excuses_only(Exception::LastDate, lines, last, &[":9223372036854775", ":9223372036854774"]);
    fails("EXPIREAT k 70; PEXPIRETIME k", [":70000", ":70000"], ":69999");
    fails("PEXPIREAT k 69510; EXPIRETIME k", [":70", ":69510"], ":69");
}

/// The node has one group and forwards, so it refuses no keys for their slots.
#[test]
fn crossslot_is_never_excused() {
    for line in ["RENAME a b", "RENAME {t}a {t}b", "GET a"] {
        fails(line, ["+OK", ""], "-CROSSSLOT·Keys·in·request·don't·hash·to·the·same·slot");
    }
}

#[test]
fn a_refusal_needs_its_cause() {
    let queued = error(NOT_IN_TRANSACTION);
    let line = "CLIENT REPLY OFF";
    excuses_only(Exception::NotInTransaction, line, ["+QUEUED", ""], &[&queued, "+OK"]);
    fails(line, ["+OK", ""], &queued);
    fails("FLUSHALL", ["+QUEUED", ""], &queued);
    fails("GET k", ["+QUEUED", ""], &queued);
    fails("CLIENT REPLY ON", ["+QUEUED", ""], &queued);
}

#[test]
fn keys_are_those_that_redis_has_and_that_are_not_due() {
    excuses_only(Exception::DueKeys, "DBSIZE", [":3", "*2 a b"], &[":2", ":1", ":4", "-ERR"]);
    fails("DBSIZE", [":2", "*2 a b"], ":1");
    let planted = ["*2 b a", "*1 a", "*2 a a", "*3 a b c", "~2 a b"];
    excuses_only(Exception::Order, "KEYS *", ["*2 a b", "*2 a b"], &planted);
    let all = ["*2 0 *2 a b"; 2];
    excuses_only(Exception::ScanCursor, "SCAN 0", all, &["*2 0 *2 b a", "*2 0 *1 a", "-ERR"]);
    excuses_only(Exception::ScanCursor, "SCAN 0", all, &["*2 7 *1 a", "*2 7 *1 c", "*2 x *1 a"]);
    excuses_only(Exception::ScanCursor, "SCAN 7", all, &["*2 0 *0", "*2 0 *1 c", "*2 0 *2 a a"]);
    let (syntax, invalid) = ("-ERR·syntax·error", "-ERR·value·is·not·an·integer");
    let count = |line, probe, ours: &[&str]| {
        excuses_only(Exception::ScanCount, line, [syntax, probe], ours);
    };
    count("SCAN 0 COUNT 0 COUNT 5", "*2 0 *1 a", &["*2 0 *1 a", "*2 0 *0", invalid]);
    count("SCAN 0 COUNT 0 COUNT x", invalid, &[invalid, "*2 0 *0"]);
    fails("SCAN 0 COUNT 5 COUNT 0", [syntax; 2], "*2 0 *0");
    fails("SCAN 7 x", ["-ERR·syntax·error"; 2], "*2 0 *0");
}

#[test]
fn decimals_differ_by_the_rounding_of_long_doubles() {
    let decimal =
        |line, theirs, ours: &[&str]| excuses_only(Exception::Decimal, line, theirs, ours);
    let invalid = "-ERR·value·is·not·a·valid·float";
    let infinite = "-ERR·increment·would·produce·NaN·or·Infinity";
    let planted = ["5000.1", "5000.2", "5000.10000000000001", invalid, infinite];
    decimal("INCRBYFLOAT k 0.1", ["5000.10000000000000009", "5000"], &planted);
    decimal("INCRBYFLOAT k 0x10", ["16", "$-1"], &[invalid, "0"]);
    decimal("INCRBYFLOAT k 1", ["1000000000000000000001", "1e21"], &[invalid]);
    decimal("INCRBYFLOAT k 9e20", ["1800000000000000000000", "9e20"], &[infinite, invalid]);
    fails("INCRBYFLOAT k inf", [infinite, "1"], invalid);
    fails("INCRBYFLOAT k 1", ["2", "1"], "2.0");
}

#[test]
fn object_follows_from_the_value() {
    let object = |line, theirs, ours: &[&str]| excuses_only(Exception::Object, line, theirs, ours);
    object("OBJECT ENCODING k", ["raw", "12"], &["int", "embstr", "$-1"]);
    object("OBJECT ENCODING k", ["raw", "012"], &["embstr", "int"]);
    object("OBJECT IDLETIME k", [":5", "v"], &[":0", ":1", "$-1"]);
    object("OBJECT REFCOUNT k", [":2147483647", "1"], &[":1", ":2"]);
    fails("OBJECT ENCODING k", ["$-1", "$-1"], "embstr");
}

#[test]
fn a_description_differs_only_in_the_named_fields() {
    let theirs = "*1 *10 get :2 *2 +readonly +fast :1 :1 :1 *2 +@read +@fast *1 tip \
                  *1 *4 notes text flags *1 +RO *0";
    let ours = theirs.replace("+@read +@fast", "+@fast +@read").replace("*4 notes text", "*2");
    excuses_only(Exception::CommandInfo, "COMMAND INFO get", [theirs, ""], &[&ours, "*1 *-1"]);
    for (right, wrong) in [
        (":2", ":3"),
        ("*2 +readonly +fast", "*1 +readonly"),
        (":1 :1 :1", ":1 :1 :0"),
        ("*2 +@fast +@read", "*1 +@read"),
        ("*1 tip", "*0"),
        ("+RO", "+RW"),
        ("*1 *2 flags *1 +RO", "*0"),
        ("*2 flags", "*4 notes other flags"),
    ] {
        assert!(ours.contains(right), "{right}");
        fails("COMMAND INFO get", [theirs, ""], &ours.replace(right, wrong));
    }
    let info = |line, theirs, ours: &[&str]| {
        excuses_only(Exception::CommandInfo, line, [theirs, ""], ours);
    };
    let row = |name, flags, tips, rest: &str| {
        format!("*10 {name} :1 {flags} :0 :0 :0 *0 {tips} *0 {rest}")
    };
    let one = |name, flags, tips| format!("*1 {}", row(name, flags, tips, "*0"));
    let (wait, save) = (one("wait", "*1 +blocking", "*0"), one("acl|save", "*0", "*1 tip"));
    info("COMMAND INFO nosuch", "*1 $-1", &["*1 *-1", "*0"]);
    info("COMMAND INFO wait", &wait, &[&one("wait", "*0", "*0"), &one("wait", "*1 +fast", "*0")]);
    info(
        "COMMAND INFO acl|save",
        &save,
        &[&one("acl|save", "*0", "*0"), &one("acl|save", "*0", "*1 x")],
    );
    let [list, load] = ["module|list", "module|load"].map(|name| row(name, "*0", "*0", "*0"));
    let module = |words: &str| format!("*1 {}", row("module", "*0", "*0", words));
    let (both, served) = (module(&format!("*2 {load} {list}")), module(&format!("*1 {list}")));
    info(
        "COMMAND INFO module",
        &both,
        &[&served, &module("*0"), &served.replace("list :1", "list :2")],
    );
}

#[test]
fn lists_differ_by_the_commands_that_one_server_lacks() {
    let planted = ["*2 once get", "*1 once", "*2 get nosuch", "*2 get get", "~2 once get"];
    excuses_only(Exception::CommandList, "COMMAND LIST", ["*2 get debug", ""], &planted);
    excuses_only(Exception::CommandList, "COMMAND COUNT", [":241", ""], &[":4", ":5"]);
    let help = ["*4 +MODULE +LIST +··Lists. +LOAD·<path>", ""];
    excuses_only(
        Exception::Help,
        "MODULE HELP",
        help,
        &["*2 +MODULE +LIST", "*1 +MODULE", "*2 +X +LIST", "-ERR"],
    );
    let hello = ["*6 version 7.4.7 id :3 proto :2", ""];
    let planted =
        ["*6 version 7.4.0 id :9 proto :2", "*6 version 7.4.0 id :9 proto :3", "*2 version 7.4.0"];
    excuses_only(Exception::Hello, "HELLO 2", hello, &planted);
}

#[test]
fn keys_of_a_command_differ_only_where_redis_names_the_wrong_ones() {
    let keys = |line, theirs, ours: &[&str]| {
        excuses_only(Exception::CommandKeys, line, [theirs, ""], ours);
    };
    let invalid = "-ERR·Invalid·arguments·specified·for·command";
    keys("COMMAND GETKEYS PFMERGE a", invalid, &["*1 a", "*1 b", "*0"]);
    keys(
        "COMMAND GETKEYS GEORADIUS a 1 1 1 m STORE b STORE c",
        "*2 a b",
        &["*2 a c", "*2 a m", "*1 a"],
    );
    fails("COMMAND GETKEYS GEORADIUS a 1 1 1 m STORE b", ["*2 a b", ""], "*1 a");
    fails("COMMAND GETKEYS ZUNIONSTORE d 0 a", [invalid, ""], "*1 d");
    fails("COMMAND GETKEYS ZUNION 01 a", ["*1 a", ""], invalid);
    fails("COMMAND GETKEYSANDFLAGS GET a", ["*1 *2 a *2 +RO +access", ""], "*1 *2 a *1 +RO");
}

#[test]
fn a_payload_differs_only_in_its_version_and_checksum() {
    let ours = "\0\x05v1045\x0b\x002~j\x0e?&'9";
    let theirs = ["\0\x05v1045\x0c\0checksum", "v1045"];
    let planted = [ours, &ours.replace('v', "w"), &ours.replace('j', "k"), "$-1"];
    excuses_only(Exception::DumpVersion, "DUMP k", theirs, &planted);
}

#[test]
fn settings_are_stored_without_a_file() {
    let no_file = error(b"-ERR The server is running without a config file");
    excuses_only(Exception::ConfigRewrite, "CONFIG REWRITE", [&no_file, ""], &["+OK", "-ERR·no"]);
    fails("CONFIG REWRITE now", ["-ERR·wrong·number·of·arguments", ""], "+OK");
}
