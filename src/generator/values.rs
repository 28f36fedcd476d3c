//! Values for the placeholders in command synopses, chosen to match the data of a `Fixture`.

use fastrand::Rng;
use sunstar_commands::{Command, Id};

/// The placeholder for the command's first key.
pub(super) const FIRST_KEY_PLACEHOLDER: &str = "<key>";

/// A numeric string that is too long for the packed encoding of a collection.
pub(super) const LONG_NUMERIC_STRING: &str =
    "1.000000000000000000000000000000000000000000000000000000000000000000000000000000";

/// The name of a field or member present in every large generated collection. In a hash, its value is large.
pub(super) const LARGE_FIELD_NAME: &str = "1";

/// `DUMP` payloads of a string and of a set, chosen so that their checksums are valid UTF-8.
const DUMP_PAYLOADS: &[&str] =
    &["\0\x05v1045\x0b\x002~j\x0e?&'9", "\x02\x03\x01a\x01b\x05m1002\x0b\0\x13``.\x0bt\x1ah"];

/// Picks a random value for the argument `name`. `all` lists the command's chosen argument names and keywords.
pub(super) fn pick_value(
    command: &Command,
    name: &str,
    all: &[&str],
    random: &mut Rng,
) -> &'static str {
    let mentions = |word, token| command.name.contains(word) || all.contains(&token);
    let (is_by_name, is_by_score) = (mentions("lex", "BYLEX"), mentions("score", "BYSCORE"));
    let choices: &[&str] = match (command.id, name) {
        (Id::SORT | Id::SORT_RO, "pattern") => &["#", "nosort", "<key>*", "<key>*->1"],
        (Id::PFDEBUG, "subcommand") => &["ENCODING", "DECODE", "TODENSE"],
        (Id::XADD, "id") | (_, "last-id" | "entries-added") => &["7", "9"],
        (Id::XREAD | Id::XREADGROUP, "milliseconds") => &["20"],
        (Id::XREADGROUP, "id") => &[">", ">", ">", "0"],
        (Id::XGROUP_CREATE, "group") => &["h"],
        (_, "group") => &["g"],
        (_, "min-idle-time") => &["0", "100000000000"],
        (Id::Stream(_), "start") => &["-", "2", "(1-0"],
        (Id::Stream(_), "end") => &["+", "3"],
        (Id::Bitmap(_), "value" | "bit") | (Id::SELECT, _) | (_, "destination-db") => &["0", "1"],
        (_, "min" | "start") if is_by_name => &["-", "[1", "(2"],
        (_, "max" | "stop") if is_by_name => &["+", "[3", "(4"],
        (_, "min" | "start") if is_by_score => &["-inf", "1", "(2"],
        (_, "max" | "stop") if is_by_score => &["+inf", "3", "(4"],
        (_, "min" | "start" | "index") => &["0", "1", "-3"],
        (_, "max" | "stop" | "end") => &["-1", "2", "100"],
        (_, "offset") => &["0", "1", "300"],
        (_, "cursor" | "index1") => &["0"],
        (_, "db" | "index2") | (Id::WAIT | Id::WAITAOF, "timeout") => &["1"],
        (_, "timeout") => &["0.02", "0.2"],
        (_, "seconds") => &["100000000"],
        (_, "milliseconds") => &["100000000000"],
        (_, "unix-time-seconds") => &["1", "8000000000"],
        (_, "unix-time-milliseconds") => &["1", "8000000000000"],
        (_, "ttl") => &["0", "8000000000000"],
        (_, "serialized-value") => DUMP_PAYLOADS,
        (_, "digest") => &["0123456789abcdef"],
        (_, "encoding") => &["u4", "i8", "i64"],
        (_, "operator") => &["=", "~"],
        (_, "pattern") => &["*", "*[12]"],
        (_, "type") => &["string", "list"],
        (_, "radius" | "width" | "height") => &["200", "900000"],
        (_, "score" | "weight" | "float-increment") => &["2", "-1.5", "10"],
        (_, "value" | "element" | "member" | "field") => {
            &["1", "2", "3", "new", "", LONG_NUMERIC_STRING]
        }
        // Small integers are valid as most counts, ranks, coordinates, elements and IDs.
        _ => &["1", "2", "3"],
    };
    choices[random.usize(..choices.len())]
}
