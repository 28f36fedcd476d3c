//! Arity, flags and keys of the Redis commands that groups execute.
//!
//! The gateway checks and routes a command by its row, and every replica checks it again when the entry is applied.
//! Changing a row's arity or key positions therefore changes what entries do, and needs a new cluster version.
//!
//! Source: `COMMAND` of Redis 7.2.

mod access;
mod collections;
mod search;

pub use search::Search;

/// The arguments that a command takes, and what it does to its keys.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// In lower case.
    pub name: &'static str,
    /// The number of arguments, including the name; if negative, at least that many.
    pub arity: i32,
    /// As `COMMAND` reports them, separated by spaces. The first is `readonly` or `write`.
    pub flags: &'static str,
    /// Which arguments are keys.
    pub keys: &'static [Keys],
}

/// A run of arguments that are keys. The command's name has position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// What is done to them, as `COMMAND` reports it, separated by spaces.
    pub access: &'static str,
    /// The position of the first key; at least 1.
    pub first: i32,
    /// The last position that may hold a key; if negative, counted from the end.
    pub last: i32,
    /// The distance between keys. If negative, other arguments say where they are: see [`Keys::search`].
    pub step: i32,
}

impl Signature {
    /// The signature of the command `name`, in any case. A linear search, meant for building tables at compile time.
    ///
    /// # Panics
    /// If there is no such command.
    pub const fn of(name: &str) -> Self {
        match Self::among(ROWS, name) {
            Some(row) => row,
            None => Self::among(collections::ROWS, name).expect("the command has a signature"),
        }
    }

    const fn among(mut rows: &[Self], name: &str) -> Option<Self> {
        while let [row, rest @ ..] = rows {
            if row.name.eq_ignore_ascii_case(name) {
                return Some(*row);
            }
            rows = rest;
        }
        None
    }
}

impl Keys {
    /// The first argument.
    pub const fn one(access: &'static str) -> Self {
        Self { access, first: 1, last: 1, step: 1 }
    }

    /// The second argument.
    pub const fn second(access: &'static str) -> Self {
        Self { access, first: 2, last: 2, step: 1 }
    }

    /// All arguments.
    pub const fn all(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 1 }
    }

    /// The first of each pair of arguments.
    pub const fn pairs(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 2 }
    }

    /// The positions of these keys in a command of `count` arguments; all are below `count`.
    /// Only for a [`Search::Range`]: [`Keys::find`] serves all.
    #[inline]
    pub fn positions(self, count: usize) -> impl Iterator<Item = usize> + Clone {
        self.range(count).step_by(self.step.unsigned_abs() as usize)
    }

    #[inline]
    fn range(self, count: usize) -> std::ops::Range<usize> {
        let size = |number: i32| number.unsigned_abs() as usize;
        let last = size(self.last);
        let end =
            if self.last < 0 { (count + 1).saturating_sub(last) } else { count.min(last + 1) };
        size(self.first)..end
    }
}

/// Whether `count` arguments satisfy `arity`.
#[inline]
pub const fn accepts(arity: i32, count: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    if arity < 0 { count >= least } else { count == least }
}

/// Whether a command with these flags changes nothing.
#[inline]
pub fn is_readonly(flags: &str) -> bool {
    flags.starts_with("readonly")
}

const fn row(
    name: &'static str,
    arity: i32,
    flags: &'static str,
    keys: &'static [Keys],
) -> Signature {
    Signature { name, arity, flags, keys }
}

const ROWS: &[Signature] = &[
    row("append", 3, "write denyoom fast", &[Keys::one("RW insert")]),
    row("bitcount", -2, "readonly", &[Keys::one("RO access")]),
    row("bitfield", -2, "write denyoom", &[Keys::one("RW access update variable_flags")]),
    row("bitfield_ro", -2, "readonly fast", &[Keys::one("RO access")]),
    row(
        "bitop",
        -4,
        "write denyoom",
        &[Keys::second("OW update"), Keys { access: "RO access", first: 3, last: -1, step: 1 }],
    ),
    row("bitpos", -3, "readonly", &[Keys::one("RO access")]),
    row("copy", -3, "write denyoom", &[Keys::one("RO access"), Keys::second("OW update")]),
    row("decr", 2, "write denyoom fast", &[Keys::one("RW access update")]),
    row("decrby", 3, "write denyoom fast", &[Keys::one("RW access update")]),
    row("del", -2, "write", &[Keys::all("RM delete")]),
    row("dump", 2, "readonly", &[Keys::one("RO access")]),
    row("exists", -2, "readonly fast", &[Keys::all("RO")]),
    row("expire", -3, "write fast", &[Keys::one("RW update")]),
    row("expireat", -3, "write fast", &[Keys::one("RW update")]),
    row("expiretime", 2, "readonly fast", &[Keys::one("RO access")]),
    row("get", 2, "readonly fast", &[Keys::one("RO access")]),
    row("getbit", 3, "readonly fast", &[Keys::one("RO access")]),
    row("getdel", 2, "write fast", &[Keys::one("RW access delete")]),
    row("getex", -2, "write fast", &[Keys::one("RW access update")]),
    row("getrange", 4, "readonly", &[Keys::one("RO access")]),
    row("getset", 3, "write denyoom fast", &[Keys::one("RW access update")]),
    row("incr", 2, "write denyoom fast", &[Keys::one("RW access update")]),
    row("incrby", 3, "write denyoom fast", &[Keys::one("RW access update")]),
    row("incrbyfloat", 3, "write denyoom fast", &[Keys::one("RW access update")]),
    row("lcs", -3, "readonly", &[Keys { access: "RO access", first: 1, last: 2, step: 1 }]),
    row("mget", -2, "readonly fast", &[Keys::all("RO access")]),
    row("move", 3, "write fast", &[Keys::one("RW access update")]),
    row("mset", -3, "write denyoom", &[Keys::pairs("OW update")]),
    row("msetnx", -3, "write denyoom", &[Keys::pairs("OW insert")]),
    row("once", -5, "write denyoom", &[Keys::one("RW access update")]),
    row("persist", 2, "write fast", &[Keys::one("RW update")]),
    row("pexpire", -3, "write fast", &[Keys::one("RW update")]),
    row("pexpireat", -3, "write fast", &[Keys::one("RW update")]),
    row("pexpiretime", 2, "readonly fast", &[Keys::one("RO access")]),
    row("psetex", 4, "write denyoom", &[Keys::one("OW update")]),
    row("pttl", 2, "readonly fast", &[Keys::one("RO access")]),
    row("rename", 3, "write", &[Keys::one("RW access delete"), Keys::second("OW update")]),
    row("renamenx", 3, "write fast", &[Keys::one("RW access delete"), Keys::second("OW insert")]),
    row("restore", -4, "write denyoom", &[Keys::one("OW update")]),
    row("set", -3, "write denyoom", &[Keys::one("RW access update variable_flags")]),
    row("setbit", 4, "write denyoom", &[Keys::one("RW access update")]),
    row("setex", 4, "write denyoom", &[Keys::one("OW update")]),
    row("setnx", 3, "write denyoom fast", &[Keys::one("OW insert")]),
    row("setrange", 4, "write denyoom", &[Keys::one("RW update")]),
    row("strlen", 2, "readonly fast", &[Keys::one("RO")]),
    row("substr", 4, "readonly", &[Keys::one("RO access")]),
    row("touch", -2, "readonly fast", &[Keys::all("RO")]),
    row("ttl", 2, "readonly fast", &[Keys::one("RO access")]),
    row("type", 2, "readonly fast", &[Keys::one("RO")]),
    row("unlink", -2, "write fast", &[Keys::all("RM delete")]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arity_counts_the_name() {
        assert!(accepts(2, 2) && !accepts(2, 3) && accepts(-2, 3) && !accepts(-2, 1));
    }

    #[test]
    fn each_command_has_one_row_and_reads_or_writes() {
        assert!(ROWS.is_sorted_by(|one, other| one.name < other.name));
        assert!(ROWS.iter().all(|row| is_readonly(row.flags) || row.flags.starts_with("write")));
    }
}
