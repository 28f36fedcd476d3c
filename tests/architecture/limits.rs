//! The manual's tables of limits have the values of the code's constants, and leave out no limit of a call.

use std::collections::BTreeSet;

use crate::source::{SourceFile, repository, rust_files};

/// How a row begins, and the file and name of the constant that it states.
type Limit = (&'static str, &'static str, &'static str);

/// The rows of `docs/limits.md`, in order.
const CURRENT: &[Limit] = &[
    ("Key, which may be", "base/limits.rs", "LONG_KEY_MAX"),
    ("String, also after", "base/limits.rs", "LONG_VALUE_MAX"),
    ("Command, transaction", "base/limits.rs", "LONG_CALL_MAX"),
    ("Reply of a write", "kv/commands/entry/stage.rs", "PIECEWISE_REPLY_BYTES_MAX"),
    ("Data copied into", "kv/calls/reply.rs", "COPY_LIMIT_PER_STATE_BYTE"),
    ("Script; all function", "base/limits.rs", "VALUE_MAX"),
    ("Command that carries", "resp/dispatch/sizes.rs", "NON_DATA_COMMAND_MAX"),
    ("Keys that one client", "resp/plan/watch.rs", "WATCHED_BYTES_MAX"),
    ("Inline command", "wire/resp/request.rs", "LINE_MAX"),
    ("Frame of the native", "base/limits.rs", "CLIENT_FRAME_BODY_MAX"),
    ("Commands in one frame", "base/limits.rs", "FRAME_COMMANDS_MAX"),
    ("Instructions of a", "kv/api/limits.rs", "work_max"),
    ("Extra memory that", "kv/api/limits.rs", "undo_headroom_max"),
    ("Lua memory of a script", "lua/interpreter.rs", "MEMORY_MAX"),
    ("Relative cap on the", "kv/commands/scripts/credit.rs", "EXTRA_MEMORY_RATIO_MAX"),
    ("Absolute cap on the", "kv/commands/scripts/credit.rs", "EXTRA_MEMORY_MAX"),
    ("Elements that one", "kv/calls/work.rs", "ELEMENTS_PER_COMMAND_MAX"),
    ("Total size of those", "kv/calls/work.rs", "BYTES_PER_COMMAND_MAX"),
    ("Product of the lengths", "kv/commands/strings/lcs.rs", "TABLE_CELLS_MAX"),
    ("Elements examined", "kv/commands/collections/elements.rs", "SCAN_COUNT_MAX"),
    ("Pattern-matching steps", "base/glob.rs", "STEPS"),
    ("Names in `COMMAND", "resp/commands/command.rs", "COMMAND_NAMES_MAX"),
    ("Native sessions per", "base/limits.rs", "SESSIONS_MAX"),
    ("Outstanding commands", "base/limits.rs", "SESSION_WINDOW_MAX"),
    ("Replies stored per", "base/limits.rs", "SESSION_REPLIES_MAX"),
    ("Replies to one frame", "base/limits.rs", "FRAME_REPLIES_MAX"),
    ("Replies that `ONCE`", "kv/commands/transactions/reply_cache.rs", "CACHED_REPLIES_MAX"),
    ("Size of those replies", "kv/commands/transactions/reply_cache.rs", "CACHED_REPLY_BYTES_MAX"),
    ("`ONCE` sessions per", "kv/commands/transactions/once.rs", "RECORDS_PER_SLOT_MAX"),
    ("Scripts cached by", "kv/commands/scripts/registry.rs", "EVAL_SCRIPTS_MAX"),
    ("Size of those scripts", "kv/commands/scripts/registry.rs", "EVAL_CACHE_BYTES_MAX"),
    ("Clients that wait", "kv/commands/blocking/wait_queues.rs", "QUEUE_LEN_MAX"),
    ("Data that one call", "kv/commands/blocking/mod.rs", "UNBLOCKING_MEMORY_BYTES_MAX"),
    ("Arguments of a blocking", "kv/commands/blocking/mod.rs", "BLOCKED_COMMAND_BYTES_MAX"),
    ("Time that a blocking", "resp/connection/blocked.rs", "OUTAGE_WAIT_MAX"),
    ("Time for [putting", "resp/blocking/returns.rs", "PUSH_BACK_TIMEOUT"),
    ("Elements put back", "kv/commands/blocking/push_back.rs", "ORDERED_PUSH_BACKS_MAX"),
    ("Prefix of a", "kv/commands/feeds.rs", "FEED_PREFIX_BYTES_MAX"),
    ("Feeds in one slot", "kv/commands/feeds.rs", "FEEDS_PER_SLOT_MAX"),
    ("History of a feed", "kv/commands/feeds.rs", "HISTORY_BYTES_MAX"),
    ("Nodes in a cluster", "base/limits.rs", "NODES_MAX"),
    ("Nodes that all connect", "base/limits.rs", "FIRST_NODES_MAX"),
    ("Cores per node", "base/limits.rs", "CORES_MAX"),
    ("Groups, counting", "placement/bounds.rs", "GROUPS_MAX"),
    ("Epochs in the history", "base/limits.rs", "EPOCHS_MAX"),
    ("All users with their", "base/limits.rs", "USER_TABLE_MAX"),
    ("Rules of one user", "acl/users.rs", "RULES_MAX"),
];

/// The rows of `schema/README.md`, in order.
const EARLIER: &[Limit] = &[
    ("Key, which cannot", "base/limits.rs", "KEY_MAX"),
    ("Argument, string", "base/limits.rs", "VALUE_MAX"),
    ("Command or transaction", "base/limits.rs", "CALL_MAX"),
    ("Any reply", "base/limits.rs", "CALL_REPLY_MAX"),
    ("Reply that lists", "kv/calls/reply.rs", "MULTI_BULK_BYTES_MAX"),
    ("Value of `RESTORE`", "kv/commands/keys/dump.rs", "DECODED_BYTES_MAX"),
    ("Instructions of a script", "kv/commands/scripts/mod.rs", "LEGACY_WORK_MAX"),
    ("Elements processed", "kv/calls/work.rs", "LEGACY_ELEMENTS_PER_COMMAND_MAX"),
    ("Bytes processed", "kv/calls/work.rs", "LEGACY_BYTES_PER_COMMAND_MAX"),
    ("Sources of `BITOP`", "kv/commands/bitmaps/bitop.rs", "OPERAND_BYTES_MAX"),
    ("A blocking command's", "kv/commands/blocking/mod.rs", "LEGACY_BLOCKED_COMMAND_BYTES_MAX"),
];

/// Files whose every `…_MAX` is in a table, in [`INTERNAL`] or in [`AS_IN_REDIS`].
const COMPLETE: &[&str] = &["src/base/limits.rs", "src/kv/calls/", "src/kv/commands/"];

/// No user meets these: they size steps, encodings and messages between nodes, or belong to earlier cluster versions.
const INTERNAL: &[&str] = &[
    "kv/commands/blocking/feed_readers.rs REPLY_WORK_MAX",
    "base/limits.rs ADDRESS_MAX",
    "base/limits.rs ANNEX_MAX",
    "base/limits.rs AUTHOR_MAX",
    "base/limits.rs ENTRY_BYTES_MAX",
    "base/limits.rs HANDSHAKE_BODY_MAX",
    "base/limits.rs PEER_FRAME_BODY_MAX",
    "base/limits.rs PING_BODY_MAX",
    "base/limits.rs READ_WINDOW_BYTES_MAX",
    "kv/calls/failure.rs ERROR_QUOTE_BYTES_MAX",
    "kv/calls/replay.rs PREDICTED_REPLY_BYTES_MAX",
    "kv/calls/replay.rs PREDICTED_GET_BYTES_MAX",
    "kv/calls/replay.rs PREDICTED_REPLIES_MAX",
    "kv/calls/named_keys.rs NESTING_MAX",
    "kv/calls/reply.rs BULK_OVERHEAD_MAX",
    "kv/calls/inline_args.rs KEYWORD_BYTES_MAX",
    "kv/commands/blocking/shared_pops.rs EXTRA_WAITERS_PER_TXN_MAX",
    "kv/commands/blocking/shared_pops.rs PRECEDING_KEYS_MAX",
    "kv/commands/blocking/shared_pops.rs TOTAL_REPLY_BYTES_MAX",
    "kv/commands/blocking/invitations.rs TXN_INVITATIONS_MAX",
    "kv/commands/blocking/invitations.rs SCANNED_WAITERS_MAX",
    "kv/commands/blocking/mod.rs BLOCKED_XREAD_COPY_BYTES_MAX",
    "kv/commands/blocking/records.rs ID_BYTES_MAX",
    "kv/commands/collections/elements.rs SCAN_BYTES_MAX",
    "kv/commands/cross/grouped.rs PREPARE_BYTES_MAX",
    "kv/commands/cross/lock_free_reads.rs FAST_PATH_BYTES_MAX",
    "kv/commands/cross/dumped_values.rs EXPIRY_MS_MAX",
    "kv/commands/describe.rs CALL_NESTING_MAX",
    "kv/commands/describe.rs KEY_BYTES_MAX",
    "kv/commands/describe.rs LISTED_ITEMS_MAX",
    "kv/commands/entry/stage.rs PIECE_BYTES_MAX",
    "kv/commands/hyperloglog/sketch.rs SPARSE_BYTES_MAX",
    "kv/commands/hyperloglog/sketch.rs SPARSE_VALUE_MAX",
    "kv/commands/keys/mod.rs EMBSTR_BYTES_MAX",
    "kv/commands/keyspace/mod.rs UNDOABLE_FLUSH_KEYS_MAX",
    "kv/commands/keyspace/slots.rs KEYS_PER_FLUSHSLOT_MAX",
    "kv/commands/collections/set_operations/mod.rs DIRECT_LOOKUPS_MAX",
    "kv/commands/collections/set_operations/mod.rs WALKED_SOURCES_MAX",
    "kv/commands/keyspace/slots.rs SCANNED_KEYS_MAX",
    "kv/commands/keyspace/slots.rs VISITS_PER_KEY_MAX",
    "kv/commands/keyspace/slots.rs SCAN_BYTES_MAX",
    "kv/commands/load_backup.rs WALL_CLOCK_OFFSET_MS_MAX",
    "kv/commands/native/fast_path.rs FAST_PATH_WORK_MAX",
    "kv/commands/rehearsal/multi_slot.rs SET_LOOKUPS_PER_ROUND_MAX",
    "kv/commands/rehearsal/driver.rs ATTEMPTS_MAX",
    "kv/commands/rehearsal/driver.rs CHARGED_ROUND_TRIP_TIME_MAX",
    "kv/commands/rehearsal/driver.rs CONTENDED_BATCH_WORK_MAX",
    "kv/commands/rehearsal/participants.rs SHARED_QUERY_BYTES_MAX",
    "kv/commands/rehearsal/participants.rs TIMESTAMP_RETRIES_MAX",
    "kv/commands/rehearsal/key_scan.rs LOCAL_KEY_COPIES_MAX",
    "kv/commands/rehearsal/key_scan.rs KEYS_SEARCHED_IN_LISTING_MAX",
    "kv/commands/rehearsal/prepare.rs DECLARED_VALUE_BYTES_MAX",
    "kv/commands/rehearsal/run.rs FETCH_BYTES_MAX",
    "kv/commands/streams/lookup.rs ERROR_QUOTE_BYTES_MAX",
    "kv/commands/transactions/exec.rs LEGACY_REPLY_BYTES_MAX",
    "kv/commands/transactions/once.rs COMMANDS_PER_ENTRY_MAX",
];

/// The ranges of arguments, which are those of Redis.
const AS_IN_REDIS: &[&str] = &[
    "kv/commands/collections/fields/options.rs EXPIRY_MS_MAX",
    "kv/commands/streams/claim.rs XAUTOCLAIM_COUNT_MAX",
    "kv/commands/strings/mset.rs EXPIRY_MS_MAX",
];

#[test]
fn the_tables_of_limits_are_those_of_the_code() {
    assert_states("docs/limits.md", CURRENT);
    assert_states("schema/README.md", EARLIER);
    let named: BTreeSet<String> =
        CURRENT.iter().chain(EARLIER).map(|(_, file, name)| format!("{file} {name}")).collect();
    let mut declared = BTreeSet::new();
    for file in rust_files(&["src"]) {
        if COMPLETE.iter().any(|it| file.path.starts_with(it)) && !file.path.contains("tests") {
            let constants = file.text.split("const ").skip(1).filter_map(|it| it.split_once(':'));
            let limits = constants.filter(|(name, _)| name.ends_with("_MAX"));
            declared
                .extend(limits.map(|(name, _)| format!("{} {name}", &file.path["src/".len()..])));
        }
    }
    let internal: BTreeSet<String> =
        INTERNAL.iter().chain(AS_IN_REDIS).map(ToString::to_string).collect();
    let missing: Vec<_> =
        declared.difference(&named).filter(|it| !internal.contains(*it)).collect();
    assert!(missing.is_empty(), "not in docs/limits.md: {missing:?}");
    assert!(internal.is_subset(&declared), "gone: {:?}", internal.difference(&declared));
}

/// The tables of limits on `page` have one row for each of `limits`, with its value.
fn assert_states(page: &str, limits: &[Limit]) {
    let text = read(page);
    let tables = text.split("| What | Limit | Beyond it |\n").skip(1);
    let rows: Vec<&str> = tables
        .flat_map(|table| table.lines().skip(1).take_while(|it| it.starts_with('|')))
        .collect();
    for (row, &(start, file, name)) in rows.iter().zip(limits) {
        let [_, what, stated, beyond, _] = row.split('|').collect::<Vec<_>>()[..] else {
            panic!("not a row of three cells: {row}");
        };
        assert!(what.trim().starts_with(start), "expected `{start}`: {row}");
        assert!(read(&format!("src/{file}")).contains(name), "{row}");
        assert_eq!(amount(stated.trim()), value_of(file, name), "{row}");
        assert!(!beyond.trim().is_empty(), "{row}");
    }
    assert_eq!(rows.len(), limits.len(), "{page}");
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository().join(path)).expect(path)
}

/// The number that a cell begins with, such as `16,384`, `3.5 MiB` or `400 million`.
fn amount(cell: &str) -> u64 {
    let mut words = cell.split(' ');
    let number = words.next().expect("a number").replace(',', "");
    let unit = match words.next() {
        Some("KiB") => 1 << 10,
        Some("MiB") => 1 << 20,
        Some("million") => 1_000_000,
        _ => 1,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().expect(cell);
    digits * unit / 10_u64.pow(u32::try_from(fraction.len()).expect("a few digits"))
}

/// The value of a constant, or of a field in a constant's literal. It may be imported into `file`.
fn value_of(file: &str, name: &str) -> u64 {
    let text = read(&format!("src/{file}"));
    let expression = if name.chars().any(char::is_lowercase) {
        let (_, rest) = text.rsplit_once(&format!(" {name}: ")).expect(name);
        rest.split([',', '}']).next()
    } else if let Some((_, rest)) = text.split_once(&format!("const {name}:")) {
        rest.split(['=', ';']).nth(1)
    } else {
        let declares = |it: &SourceFile| it.text.contains(&format!(" const {name}:"));
        let home = rust_files(&["src"]).into_iter().find(declares).expect(name);
        return value_of(&home.path["src/".len()..], name);
    };
    evaluate(file, &expression.expect("a value").replace("Micros::from_secs", ""))
}

/// Knows parentheses and the operators that limits are written with, weakest first.
fn evaluate(file: &str, expression: &str) -> u64 {
    type Operator = (&'static str, fn(u64, u64) -> u64);
    const OPERATORS: [Operator; 4] =
        [("<<", |a, b| a << b), ("+", |a, b| a + b), ("-", |a, b| a - b), ("*", |a, b| a * b)];
    if let Some((before, rest)) = expression.rsplit_once('(') {
        let (inner, after) = rest.split_once(')').expect(expression);
        return evaluate(file, &format!("{before}{}{after}", evaluate(file, inner)));
    }
    for (sign, apply) in OPERATORS {
        if let Some((left, right)) = expression.rsplit_once(sign) {
            return apply(evaluate(file, left), evaluate(file, right));
        }
    }
    let term = expression.trim();
    term.replace('_', "").parse().unwrap_or_else(|_| value_of(file, term))
}
