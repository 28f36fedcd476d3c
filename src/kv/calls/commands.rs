//! All commands: how many arguments each takes, which of them are keys, and whether it changes anything.

use sunstar_base::Slot;
use sunstar_base::limits::KEY_MAX;

use super::failure::{CROSS_SLOT, Failure, fixed, unknown_command, worded, wrong_arity};
use super::keyspace::Keyspace;
use super::reply::Reply;
use super::{
    bitfield, bits, keys, lcs, lifetimes, numbers, once, slots, strings, transaction, watch,
};

/// What carries a command out: the arguments are as many as its row says, the name first and in upper case.
/// One that fails has changed nothing.
type Run = fn(&mut Keyspace<'_>, &[&[u8]], &mut Reply) -> Result<(), Failure>;

/// Bytes that are no call.
pub(super) const MALFORMED: Failure = fixed("ERR Protocol error: malformed call");

/// One command.
struct Row {
    /// In upper case.
    name: &'static str,
    /// How many arguments there are, the name included; if it is below 0, so many or more.
    arity: i8,
    /// Whether it changes nothing, so that it may be carried out between entries.
    reads: bool,
    /// Which arguments are keys.
    keys: Keys,
    run: Run,
}

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keys {
    /// None; or the command looks after them itself.
    None,
    /// The one at this place, if there is one.
    At(usize),
    /// The first two.
    Two,
    /// Those from this place on, one in so many.
    From(usize, usize),
}

const fn row(name: &'static str, arity: i8, reads: bool, keys: Keys, run: Run) -> Row {
    Row { name, arity, reads, keys, run }
}

const ONE: Keys = Keys::At(1);
const ALL: Keys = Keys::From(1, 1);
const R: bool = true;
const W: bool = false;

/// By name.
const ROWS: &[Row] = &[
    row("APPEND", 3, W, ONE, strings::append),
    row("BITCOUNT", -2, R, ONE, bits::bitcount),
    row("BITFIELD", -2, W, ONE, bitfield::bitfield),
    row("BITFIELD_RO", -2, R, ONE, bitfield::bitfield),
    row("BITOP", -4, W, Keys::From(2, 1), bits::bitop),
    row("BITPOS", -3, R, ONE, bits::bitpos),
    row("COPY", -3, W, Keys::Two, keys::copy),
    row("COUNTSLOT", 1, R, Keys::None, slots::count),
    row("COUNTSLOTS", 2, R, Keys::None, slots::count_on),
    row("DECR", 2, W, ONE, numbers::count),
    row("DECRBY", 3, W, ONE, numbers::count),
    row("DEL", -2, W, ALL, keys::delete),
    row("EXEC", -2, W, Keys::None, transaction::exec),
    row("EXISTS", -2, R, ALL, keys::exist),
    row("EXPIRE", -3, W, ONE, lifetimes::expire),
    row("EXPIREAT", -3, W, ONE, lifetimes::expire),
    row("EXPIRETIME", 2, R, ONE, lifetimes::remaining),
    row("FLUSHSLOT", 1, W, Keys::None, slots::flush),
    row("GET", 2, R, ONE, strings::get),
    row("GETBIT", 3, R, ONE, bits::getbit),
    row("GETDEL", 2, W, ONE, strings::getdel),
    row("GETEX", -2, W, ONE, strings::getex),
    row("GETRANGE", 4, R, ONE, strings::getrange),
    row("GETSET", 3, W, ONE, strings::getset),
    row("INCR", 2, W, ONE, numbers::count),
    row("INCRBY", 3, W, ONE, numbers::count),
    row("INCRBYFLOAT", 3, W, ONE, numbers::count_decimal),
    row("KEYSSLOT", 2, R, Keys::None, slots::keys),
    row("LCS", -3, R, Keys::Two, lcs::lcs),
    row("MEMORY", -2, R, Keys::At(2), keys::memory),
    row("MGET", -2, R, ALL, strings::mget),
    row("MSET", -3, W, Keys::From(1, 2), strings::mset),
    row("MSETNX", -3, W, Keys::From(1, 2), strings::mset),
    row("OBJECT", -2, R, Keys::At(2), keys::object),
    row("ONCE", -5, W, ONE, once::once),
    row("PERSIST", 2, W, ONE, lifetimes::persist),
    row("PEXPIRE", -3, W, ONE, lifetimes::expire),
    row("PEXPIREAT", -3, W, ONE, lifetimes::expire),
    row("PEXPIRETIME", 2, R, ONE, lifetimes::remaining),
    row("PSETEX", 4, W, ONE, strings::setex),
    row("PTTL", 2, R, ONE, lifetimes::remaining),
    row("RANDOMSLOT", -1, R, Keys::None, slots::random),
    row("RENAME", 3, W, Keys::Two, keys::rename),
    row("RENAMENX", 3, W, Keys::Two, keys::rename),
    row("SCANSLOT", -2, R, Keys::None, slots::scan),
    row("SCANSLOTS", -2, R, Keys::None, slots::scan_on),
    row("SESSION", -2, W, Keys::At(2), once::session),
    row("SET", -3, W, ONE, strings::set),
    row("SETBIT", 4, W, ONE, bits::setbit),
    row("SETEX", 4, W, ONE, strings::setex),
    row("SETNX", 3, W, ONE, strings::setnx),
    row("SETRANGE", 4, W, ONE, strings::setrange),
    row("STRLEN", 2, R, ONE, strings::strlen),
    row("SUBSTR", 4, R, ONE, strings::getrange),
    row("TOUCH", -2, R, ALL, keys::exist),
    row("TTL", 2, R, ONE, lifetimes::remaining),
    row("TYPE", 2, R, ONE, keys::kind),
    row("UNLINK", -2, W, ALL, keys::delete),
    row("UNWATCH", -3, W, Keys::From(1, 2), watch::unwatch),
    row("VERSION", -2, R, ALL, watch::version),
    row("WATCH", -2, W, ALL, watch::watch),
];

impl Row {
    fn of(name: &[u8]) -> Option<&'static Self> {
        let at = ROWS.binary_search_by(|row| row.name.as_bytes().cmp(name)).ok()?;
        Some(&ROWS[at])
    }

    fn takes(&self, arguments: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { arguments >= least } else { arguments == least }
    }

    fn keys<'a>(&self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
        let (from, to, step) = match self.keys {
            Keys::None => (0, 0, 1),
            Keys::At(at) => (at, at + 1, 1),
            Keys::Two => (1, 3, 1),
            Keys::From(from, step) => (from, args.len(), step),
        };
        let to = to.min(args.len());
        args[from.min(to)..to].iter().step_by(step).copied()
    }
}

/// Carries a command out. One that fails has changed nothing.
pub(super) fn run(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let row = Row::of(args[0]).filter(|row| !row.name.ends_with("WATCH") || space.has_marks());
    let row = row.ok_or_else(|| unknown_command(args))?;
    if !row.takes(args.len()) {
        return Err(wrong_arity(args[0]));
    }
    row.keys(args).try_for_each(|key| check_key(space, key))?;
    (row.run)(space, args, reply)
}

/// Whether a command changes nothing, so that it may be carried out between entries.
pub(super) fn reads(args: &[&[u8]]) -> bool {
    match args {
        [b"SESSION", sub, ..] => sub.eq_ignore_ascii_case(b"INFO"),
        [name, ..] => Row::of(name).is_some_and(|row| row.reads),
        [] => false,
    }
}

/// Refuses a key that cannot be, or lies in another slot.
pub(super) fn check_key(space: &Keyspace<'_>, key: &[u8]) -> Result<(), Failure> {
    if key.len() > KEY_MAX {
        let length = key.len();
        return Err(worded(format!("ERR the key has {length} bytes: {KEY_MAX} at most")));
    }
    if Slot::of_key(key) == space.slot { Ok(()) } else { Err(CROSS_SLOT) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_their_names() {
        assert!(ROWS.is_sorted_by(|a, b| a.name < b.name));
        assert!(ROWS.iter().all(|row| Row::of(row.name.as_bytes()).is_some()));
        assert!(Row::of(b"get").is_none() && Row::of(b"").is_none());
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
