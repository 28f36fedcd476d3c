//! Replies that differ from Redis' on purpose.
//!
//! An exception says what the node must reply instead, as exactly as that can be known, so that any other reply still
//! fails. `docs/redis.md` lists them all.

mod descriptions;
mod floats;
mod lifetimes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::connection::{Line, words};
use crate::reply::{self, bulk, elements, integer, number};

/// Declares the exceptions together with their list, so that the test of the manual misses none.
macro_rules! exceptions {
    ($($name:ident),* $(,)?) => {
        /// A row of the manual's table, which gives its reason.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Exception { $($name),* }

        #[cfg(test)]
        const ALL: &[Exception] = &[$(Exception::$name),*];
    };
}

exceptions! {
    NotInTransaction, OutsideTransaction, Lifetime, LastDate, DueKeys, Order, ScanCursor,
    ScanCount, RandomChoice, Decimal, NegativeZero, ScoreDigits, StoredDistance, CachedCardinality,
    DumpVersion, StreamInfo, Object, Hello, Help, CommandList, CommandInfo, CommandKeys,
    ConfigRewrite,
}

impl Exception {
    /// Whether the servers may hold different data from there on.
    pub(crate) const fn changes_data(self) -> bool {
        matches!(self, Self::NotInTransaction | Self::Decimal)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The replies are equal byte for byte.
    Same,
    Excused(Exception),
    Different,
}

/// The commands and subcommands that each server lists.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    pub(crate) ours: BTreeSet<String>,
    pub(crate) theirs: BTreeSet<String>,
}

/// A command and the two replies to it.
pub(crate) struct Case<'a> {
    pub(crate) line: &'a [Vec<u8>],
    pub(crate) ours: &'a [u8],
    pub(crate) theirs: &'a [u8],
    /// Redis' replies to the [`probe`].
    pub(crate) probes: Vec<&'a [u8]>,
    /// Whether the command ran in a transaction.
    pub(crate) is_queued: bool,
    /// The commands since both servers were emptied.
    pub(crate) earlier: &'a [Line],
    /// The time from the node's first command after being emptied until Redis replied to this command.
    pub(crate) elapsed_ms: i64,
    pub(crate) catalogue: &'a Catalogue,
}

/// An extra query to Redis, and when to send it.
pub(crate) enum Probe {
    JustBefore(Line),
    /// Just before the command; or, if that is in a transaction, both before and after the transaction.
    OutsideTransaction(Line),
}

const NOT_IN_TRANSACTION: &[u8] = b"-ERR Command not allowed inside a transaction\r\n";

/// Returns the query to Redis that is needed to judge the node's reply.
pub(crate) fn probe(line: &[Vec<u8>]) -> Option<Probe> {
    let of_key = |name: &str, key: &Vec<u8>| Probe::JustBefore(vec![name.into(), key.clone()]);
    Some(match (lower(line, 0).as_str(), &line[1..]) {
        ("ttl" | "pttl", [key]) => of_key("PTTL", key),
        ("expiretime" | "pexpiretime", [key]) => of_key("PEXPIRETIME", key),
        ("dump", [key]) | ("incrbyfloat", [key, _]) | ("object", [_, key]) => of_key("GET", key),
        ("dbsize", []) => Probe::OutsideTransaction(words("KEYS *")),
        ("keys", [_]) => Probe::OutsideTransaction(line.to_vec()),
        ("scan", [_, options @ ..]) => {
            let options = without_replaced_counts(options);
            Probe::OutsideTransaction([words("SCAN 0"), options, words("COUNT 1000")].concat())
        }
        _ => return None,
    })
}

pub(crate) fn judge(case: &Case<'_>) -> Verdict {
    if case.ours == case.theirs {
        return Verdict::Same;
    }
    exception(case).map_or(Verdict::Different, Verdict::Excused)
}

fn exception(case: &Case<'_>) -> Option<Exception> {
    let Case { line, ours, theirs, .. } = *case;
    let (name, word) = (lower(line, 0), lower(line, 1));
    let (applies, exception) = match (name.as_str(), word.as_str()) {
        ("client", "reply") => {
            let is_refused = ours == NOT_IN_TRANSACTION && lower(line, 2) != "on";
            (is_refused && theirs == b"+QUEUED\r\n", Exception::NotInTransaction)
        }
        ("config", "rewrite") => {
            let lacks_file = theirs == b"-ERR The server is running without a config file\r\n";
            (ours == b"+OK\r\n" && lacks_file, Exception::ConfigRewrite)
        }
        ("dbsize" | "keys" | "scan", _) => return of_all_keys(&name, case),
        ("expiretime", _) if lifetimes::is_last_date(case) => (true, Exception::LastDate),
        ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) => {
            (lifetimes::differ_by_elapsed_time(&name, case), Exception::Lifetime)
        }
        ("incrbyfloat", _) => (floats::differ_as_decimals(case), Exception::Decimal),
        ("dump", _) => (differ_in_version(case), Exception::DumpVersion),
        ("object", _) => (follows_from_value(&word, case), Exception::Object),
        _ => return descriptions::exception(&name, &word, case),
    };
    applies.then_some(exception)
}

/// The word at `position` in lower case; empty if there is none.
fn lower(line: &[Vec<u8>], position: usize) -> String {
    line.get(position).map_or_default(|word| String::from_utf8_lossy(word).to_lowercase())
}

/// `DBSIZE`, `KEYS` and `SCAN`, against the keys that Redis has and that are not due.
fn of_all_keys(name: &str, case: &Case<'_>) -> Option<Exception> {
    let Case { line, ours, theirs, .. } = *case;
    let fits = |live: &&[u8]| match (name, &elements(ours)[..], &elements(live)[..]) {
        ("dbsize", _, keys) => integer(ours) == keys.len().try_into().ok(),
        ("keys", ..) => reply::are_permutations(ours, live),
        ("scan", [cursor, found], [_, all]) => {
            let is_whole = line[1] == b"0" && bulk(cursor) == Some(b"0");
            let (distinct, candidates) = (BTreeSet::from_iter(elements(found)), elements(all));
            let is_part = found[0] == b'*'
                && distinct.len() == elements(found).len()
                && distinct.iter().all(|key| candidates.contains(key));
            bulk(cursor).and_then(number::<u64>).is_some()
                && if is_whole { reply::are_permutations(found, all) } else { is_part }
        }
        _ => false,
    };
    if name == "scan" && line.len() > 2 && without_replaced_counts(&line[2..]) != line[2..] {
        // The probe runs in a script, which adds to an error's text.
        let is_its_error = |probe: &&[u8]| ours[0] == b'-' && probe.starts_with(reply::head(ours));
        let is_right = case.probes.iter().any(|probe| fits(probe) || is_its_error(probe));
        return (is_right && theirs == b"-ERR syntax error\r\n").then_some(Exception::ScanCount);
    }
    if ours[0] != theirs[0] || !case.probes.iter().any(fits) {
        return None;
    }
    match name {
        "scan" if case.is_queued => Some(Exception::OutsideTransaction),
        "dbsize" => (integer(ours) < integer(theirs)).then_some(Exception::DueKeys),
        "keys" => Some(Exception::Order),
        _ => Some(Exception::ScanCursor),
    }
}

/// The options of `SCAN` without each `COUNT` that is below 1 and that a later one replaces.
fn without_replaced_counts(options: &[Vec<u8>]) -> Line {
    let pairs: Vec<_> = options.chunks(2).collect();
    let is_count = |pair: &[Vec<u8>]| pair.len() == 2 && lower(pair, 0) == "count";
    let is_replaced = |at: usize| {
        is_count(pairs[at])
            && number::<i64>(&pairs[at][1]).is_some_and(|count| count < 1)
            && pairs[at + 1..].iter().any(|pair| is_count(pair))
    };
    (0..pairs.len()).filter(|&at| !is_replaced(at)).flat_map(|at| pairs[at].to_vec()).collect()
}

/// The same value, followed by version 11 in place of 12, and a checksum. Redis judges such checksums in `RESTORE`.
fn differ_in_version(case: &Case<'_>) -> bool {
    let body = |reply, version| bulk(reply)?.split_last_chunk::<8>()?.0.strip_suffix(&[version, 0]);
    let expected =
        case.probes.first().and_then(|value| bulk(value)).map(sunstar_rdb::payload::dump_string);
    body(case.ours, 11).is_some_and(|ours| Some(ours) == body(case.theirs, 12))
        && bulk(case.ours) == expected.as_deref()
}

/// `OBJECT` of a string: what Redis would say of a value of its own that was just set.
fn follows_from_value(word: &str, case: &Case<'_>) -> bool {
    let Some(value) = case.probes.first().and_then(|value| bulk(value)) else { return false };
    let is_integer = number::<i64>(value).is_some_and(|it| it.to_string().as_bytes() == value);
    let encoding: &[u8] = match value.len() {
        _ if is_integer => b"int",
        ..=44 => b"embstr",
        _ => b"raw",
    };
    match (word, integer(case.ours), integer(case.theirs)) {
        ("encoding", ..) => bulk(case.ours) == Some(encoding) && bulk(case.theirs).is_some(),
        ("idletime", Some(0), Some(1..)) => true,
        // Redis shares small integers, and a queued command holds the value that it has set.
        ("refcount", Some(1), Some(count)) => count == i64::from(i32::MAX) || case.is_queued,
        _ => false,
    }
}
