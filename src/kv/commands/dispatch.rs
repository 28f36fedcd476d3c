//! All calls: what executes each, after its arity and keys are checked.

use sunstar_base::call::arguments_of;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::scope::unscoped;
use sunstar_base::signature::{Keys, Signature, accepts, is_readonly};
use sunstar_base::{ClusterVersion, Slot};
use sunstar_meter as meter;

use super::{
    bitfield, bitmaps, collections, dump, generic, geo, hyperloglog, lcs, lifetimes, notifications,
    numbers, once, scripts, slots, strings, transaction, watch,
};
use crate::calls::failure::{
    CROSS_SLOT, ELSEWHERE, Failure, fixed, limit, unknown_command, wrong_arity,
};
use crate::calls::keyspace::{Keyspace, check_length};
use crate::calls::reply::Reply;

/// What carries a command out: the arguments are as many as its row says, the name first and in upper case.
/// One that fails has changed nothing.
type Run = fn(&mut Keyspace<'_>, &[&[u8]], &mut Reply) -> Result<(), Failure>;

/// Instructions of the simplest command, and of each argument.
const COMMAND_WORK: u64 = 30;
const ARGUMENT_WORK: u64 = 8;

/// Bytes that are no call.
pub(super) const MALFORMED: Failure = fixed("ERR Protocol error: malformed call");

/// One command.
pub(super) struct Row {
    /// In upper case.
    pub(super) name: &'static str,
    /// These three are as in [`Signature`].
    pub(super) arity: i32,
    pub(super) flags: &'static str,
    pub(super) keys: &'static [Keys],
    run: Run,
    /// Whether a script may call it.
    pub(super) is_scriptable: bool,
    /// Under earlier rules the command is unknown, as it is to the programs of that time.
    since: ClusterVersion,
    /// Any argument may become an element, so none may be longer than a value.
    takes_elements: bool,
    /// Whether it stores what the client sent. With full memory it then runs only if the state does not grow.
    brings_data: bool,
}

/// A command that arrives as a Redis client sent it.
const fn shared(name: &'static str, run: Run) -> Row {
    let Signature { arity, flags, keys, .. } = Signature::of(name);
    own(name, arity, flags, keys, run).scriptable(true).bringing_data(has_flag(flags, "denyoom"))
}

/// Such a command on the types that came with cluster version 3.
pub(super) const fn third(name: &'static str, run: Run) -> Row {
    Row { takes_elements: true, ..shared(name, run).since(ClusterVersion::THIRD) }
}

/// A call that gateways compose, or that has subcommands. Redis' command of the same name has another signature.
pub(super) const fn own(
    name: &'static str,
    arity: i32,
    flags: &'static str,
    keys: &'static [Keys],
    run: Run,
) -> Row {
    Row {
        name,
        arity,
        flags,
        keys,
        run,
        is_scriptable: false,
        since: ClusterVersion::FIRST,
        takes_elements: false,
        brings_data: false,
    }
}

/// `PUBLISH` or `SPUBLISH`. It counts as a write, because only an entry can have events.
const fn message(name: &'static str) -> Row {
    Row {
        takes_elements: true,
        is_scriptable: true,
        ..own(name, 3, "write", &[], notifications::publish).since(ClusterVersion::THIRD)
    }
}

const SECOND: &[Keys] = &[Keys::second("")];
const ALL: &[Keys] = &[Keys::all("")];
const DECLARED: &[Keys] = &[Keys::counted("", 5)];
const PAIRS: &[Keys] = &[Keys::pairs("")];

const TABLES: [&[Row]; 4] = [ROWS, collections::ROWS, geo::ROWS, hyperloglog::ROWS];

/// By name.
const ROWS: &[Row] = &[
    shared("APPEND", strings::append),
    shared("BITCOUNT", bitmaps::bitcount),
    shared("BITFIELD", bitfield::bitfield),
    shared("BITFIELD_RO", bitfield::bitfield),
    shared("BITOP", bitmaps::bitop),
    shared("BITPOS", bitmaps::bitpos),
    shared("COPY", generic::copy),
    own("COUNTSLOT", 1, "readonly", &[], slots::count),
    own("COUNTSLOTS", 2, "readonly", &[], slots::count_on),
    shared("DECR", numbers::count),
    shared("DECRBY", numbers::count),
    shared("DEL", generic::delete),
    shared("DUMP", dump::dump).since(ClusterVersion::THIRD),
    own("EXEC", -2, "write", &[], transaction::exec),
    shared("EXISTS", generic::exist),
    shared("EXPIRE", lifetimes::expire),
    shared("EXPIREAT", lifetimes::expire),
    shared("EXPIRETIME", lifetimes::remaining),
    own("FLUSHSLOT", 1, "write", &[], slots::flush),
    shared("GET", strings::get),
    shared("GETBIT", bitmaps::getbit),
    shared("GETDEL", strings::getdel),
    shared("GETEX", strings::getex),
    shared("GETRANGE", strings::getrange),
    shared("GETSET", strings::getset),
    shared("INCR", numbers::count),
    shared("INCRBY", numbers::count),
    shared("INCRBYFLOAT", numbers::count_decimal),
    own("KEYSSLOT", 2, "readonly", &[], slots::keys),
    shared("LCS", lcs::lcs),
    own("LOADSLOT", -1, "write", &[], super::load::load).bringing_data(true),
    own("MEMORY", -2, "readonly", SECOND, generic::memory).scriptable(true),
    shared("MGET", strings::mget),
    shared("MOVE", generic::move_key).since(ClusterVersion::THIRD),
    shared("MSET", strings::mset),
    shared("MSETNX", strings::mset),
    own("OBJECT", -2, "readonly", SECOND, generic::object).scriptable(true),
    shared("ONCE", once::once).scriptable(false).bringing_data(false),
    shared("PERSIST", lifetimes::persist),
    shared("PEXPIRE", lifetimes::expire),
    shared("PEXPIREAT", lifetimes::expire),
    shared("PEXPIRETIME", lifetimes::remaining),
    shared("PSETEX", strings::setex),
    shared("PTTL", lifetimes::remaining),
    message("PUBLISH"),
    own("RANDOMSLOT", -1, "readonly", &[], slots::random),
    own("REGISTRY", -2, "write", &[], scripts::registry::write).since(ClusterVersion::THIRD),
    own("REGISTRY_RO", -2, "readonly", &[], scripts::registry::read).since(ClusterVersion::THIRD),
    shared("RENAME", generic::rename),
    shared("RENAMENX", generic::rename),
    shared("RESTORE", dump::restore).since(ClusterVersion::THIRD),
    own("RUN", -6, "write", DECLARED, scripts::run).since(ClusterVersion::THIRD),
    own("RUN_RO", -6, "readonly", DECLARED, scripts::run).since(ClusterVersion::THIRD),
    own("SCANSLOT", -2, "readonly", &[], slots::scan),
    own("SCANSLOTS", -2, "readonly", &[], slots::scan_on),
    own("SESSION", -2, "write", SECOND, once::session),
    shared("SET", strings::set),
    shared("SETBIT", bitmaps::setbit),
    shared("SETEX", strings::setex),
    shared("SETNX", strings::setnx),
    shared("SETRANGE", strings::setrange),
    own("SLOTHASH", -1, "readonly", &[], super::load::hash),
    message("SPUBLISH"),
    shared("STRLEN", strings::strlen),
    shared("SUBSTR", strings::getrange),
    own("SWAPSLOTS", 3, "write", &[], slots::swap_on).since(ClusterVersion::THIRD),
    shared("TOUCH", generic::exist),
    shared("TTL", lifetimes::remaining),
    shared("TYPE", generic::kind),
    shared("UNLINK", generic::delete),
    own("UNWATCH", -3, "write", PAIRS, watch::unwatch).since(ClusterVersion::SECOND),
    own("VERSION", -2, "readonly", ALL, watch::version),
    own("WATCH", -2, "write", ALL, watch::watch).since(ClusterVersion::SECOND),
];

/// A hash table of all rows, with linear probing and room to overflow at its end.
static BY_NAME: [Option<&Row>; PLACES + 16] = {
    let (mut places, mut table) = ([None; PLACES + 16], 0);
    while table < TABLES.len() {
        let mut rows = TABLES[table];
        while let [row, rest @ ..] = rows {
            let mut at = place_of(row.name.as_bytes());
            while places[at].is_some() {
                at += 1;
            }
            (places[at], rows) = (Some(row), rest);
        }
        table += 1;
    }
    places
};

const PLACES: usize = 1024;

const fn place_of(mut name: &[u8]) -> usize {
    let mut hash = 0_usize;
    while let [byte, rest @ ..] = name {
        (hash, name) = (hash.wrapping_mul(37).wrapping_add(*byte as usize), rest);
    }
    hash % PLACES
}

/// `flags` are separated by spaces.
const fn has_flag(flags: &str, flag: &str) -> bool {
    let mut rest = flags.as_bytes();
    while let Some((start, _)) = rest.split_at_checked(flag.len()) {
        if start.eq_ignore_ascii_case(flag.as_bytes()) {
            return true;
        }
        rest = rest.split_at(1).1;
    }
    false
}

impl Row {
    const fn since(self, since: ClusterVersion) -> Self {
        Self { since, ..self }
    }

    pub(super) const fn scriptable(self, is_scriptable: bool) -> Self {
        Self { is_scriptable, ..self }
    }

    pub(super) const fn bringing_data(self, brings_data: bool) -> Self {
        Self { brings_data, ..self }
    }

    /// The row of a command that the rules of the current entry know.
    #[inline]
    pub(super) fn in_force(space: &Keyspace<'_>, name: &[u8]) -> Option<&'static Self> {
        Self::of(name).filter(|row| row.since <= space.tables().moment().rules)
    }

    fn of(name: &[u8]) -> Option<&'static Self> {
        BY_NAME[place_of(name)..]
            .iter()
            .map_while(|row| *row)
            .find(|row| row.name.as_bytes() == name)
    }

    /// A script may declare an empty key, which belongs to no slot.
    pub(super) fn keys<'a>(&self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
        self.keys
            .iter()
            .flat_map(|keys| keys.find(args.len(), |at| args[at]))
            .map(|at| args[at])
            .filter(|key| !key.is_empty() || self.keys != DECLARED)
    }
}

/// Carries a command out. One that fails has changed nothing.
pub(super) fn run(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let (scope, args) = space.enter(args);
    let row = Row::in_force(space, args[0]).ok_or_else(|| unknown_command(args))?;
    space.within(space.slot, scope, |space| run_row(space, row, args, reply))
}

/// The same in the present scope. It may leave `space` at another slot.
#[inline]
pub(super) fn run_row(
    space: &mut Keyspace<'_>,
    row: &Row,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let bytes: usize = args.iter().map(|argument| argument.len()).sum();
    meter::charge_bytes(COMMAND_WORK + ARGUMENT_WORK * args.len() as u64, bytes);
    if !accepts(row.arity, args.len()) {
        return Err(wrong_arity(args[0]));
    }
    space.brings_data |= row.brings_data;
    row.keys(args).try_for_each(|key| check_key(space, key))?;
    if row.takes_elements {
        args.iter().try_for_each(|argument| check_length(argument.len()))?;
    }
    if space.scope.is_across
        && let Some(key) = row.keys(args).next()
    {
        space.slot = Slot::of_key(key);
    }
    if space.tables().recorder.wants_keys() {
        return notifications::observe(space, args, |space| (row.run)(space, args, reply));
    }
    (row.run)(space, args, reply)
}

/// Fails if the group does not serve all keys of a call.
pub(super) fn check_served(space: &Keyspace<'_>, args: &[&[u8]]) -> Result<(), Failure> {
    let (args, is_served) = (unscoped(args), |key| space.tables().serves(Slot::of_key(key)));
    let are_served = Row::of(args[0]).is_none_or(|row| row.keys(args).all(is_served));
    if are_served { Ok(()) } else { Err(ELSEWHERE) }
}

/// Whether a command may wait for an element, alone or inside `ONCE`.
pub(super) fn blocks(args: &[&[u8]]) -> bool {
    let ([b"ONCE", _, _, _, name, ..] | [name, ..]) = unscoped(args) else { return false };
    Row::of(name).is_some_and(|row| row.flags.contains("blocking"))
}

/// Whether a call removes data, goes on with a wait or is a script with `allow-oom`. Before cluster version 4, only such
/// calls are accepted when memory is full.
pub fn only_shrinks(call: &[u8]) -> bool {
    let args = arguments_of(call).unwrap_or_default();
    let ([b"BLOCK", b"START", _, args @ ..] | args) = &args[..];
    match unscoped(args) {
        [b"DEL" | b"UNLINK" | b"GETDEL" | b"FLUSHSLOT", ..]
        | [b"RUN", b"allow-oom", ..]
        | [b"REGISTRY", b"FORGET", ..]
        | [b"BLOCK", b"RENEW" | b"CANCEL" | b"RETURN" | b"PUSH", ..] => true,
        [name, ..] => Row::of(name).is_some_and(|row| {
            row.takes_elements && !is_readonly(row.flags) && !row.flags.contains("denyoom")
        }),
        [] => false,
    }
}

/// Whether a command changes nothing, so that it may be carried out between entries.
pub(super) fn reads(args: &[&[u8]]) -> bool {
    match unscoped(args) {
        [b"SESSION", sub, ..] => sub.eq_ignore_ascii_case(b"INFO"),
        [name, ..] => Row::of(name).is_some_and(|row| is_readonly(row.flags)),
        [] => false,
    }
}

/// Refuses a key that cannot be, or is out of scope.
pub(super) fn check_key(space: &Keyspace<'_>, key: &[u8]) -> Result<(), Failure> {
    if key.len() > KEY_MAX {
        let length = key.len();
        return Err(limit(format!("ERR the key has {length} bytes: {KEY_MAX} at most")));
    }
    match Slot::of_key(key) {
        slot if slot == space.slot => Ok(()),
        _ if !space.scope.is_across => Err(CROSS_SLOT),
        slot if space.tables().serves(slot) => Ok(()),
        _ => Err(ELSEWHERE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_their_names() {
        assert!(TABLES.iter().all(|rows| rows.is_sorted_by(|a, b| a.name < b.name)));
        assert!(TABLES.into_iter().flatten().all(|row| Row::of(row.name.as_bytes()).is_some()));
        assert!(Row::of(b"get").is_none() && Row::of(b"").is_none());
    }

    #[test]
    fn exactly_the_commands_that_change_keys_have_events() {
        let silent = ["ONCE", "PFDEBUG", "RUN", "SESSION", "UNWATCH", "WATCH"];
        for row in TABLES.into_iter().flatten() {
            let changes_keys = !is_readonly(row.flags) && !row.keys.is_empty();
            let expected = changes_keys && !silent.contains(&row.name);
            assert_eq!(notifications::has_rule(row.name), expected, "{}", row.name);
        }
    }

    #[test]
    fn keys_are_told_from_other_arguments() {
        let keys = |args: &[&[u8]]| -> Vec<Vec<u8>> {
            let row = Row::of(args[0]).expect("known");
            row.keys(args).map(<[u8]>::to_vec).collect()
        };
        assert_eq!(keys(&[b"MSET", b"a", b"1", b"b", b"2"]), [b"a", b"b"]);
        assert_eq!(keys(&[b"BITOP", b"AND", b"t", b"a", b"b"]), [b"t", b"a", b"b"]);
        assert_eq!(keys(&[b"COPY", b"a", b"b", b"REPLACE"]), [b"a", b"b"]);
        assert_eq!(keys(&[b"OBJECT", b"HELP"]), Vec::<Vec<u8>>::new());
        assert_eq!(keys(&[b"ONCE", b"a", b"t", b"1", b"GET", b"a"]), [b"a"]);
    }
}
