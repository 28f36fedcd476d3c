//! Finds rows by name, in hash tables that are built at compile time.
//!
//! Clients and groups have a table each: `EXEC` from a client and `EXEC` in a log entry are different rows.

use std::sync::LazyLock;

use sunstar_base::collections::ColdSort;

use crate::families::FAMILIES;
use crate::{Command, Id};

/// Linear probing, with room to overflow at the end.
type Table = [Option<&'static Command>; BUCKETS + 16];

const BUCKETS: usize = 1_024;

static OF_CLIENTS: Table = table(false);
static OF_GROUPS: Table = table(true);

static SORTED: LazyLock<Vec<&Command>> = LazyLock::new(|| {
    let mut all: Vec<_> = OF_CLIENTS.iter().flatten().copied().collect();
    all.cold_sort_by_key(|command| command.name);
    all
});

impl Command {
    /// The command that clients call `name`, in any case.
    #[inline]
    pub fn named(name: &[u8]) -> Option<&'static Self> {
        candidates(&OF_CLIENTS, name).find(|command| command.is_named(name))
    }

    /// The same, or the subcommand that is listed as `name`: `client|id`.
    pub fn listed_as(name: &[u8]) -> Option<&'static Self> {
        let mut parts = name.splitn(2, |&byte| byte == b'|');
        let command = Self::named(parts.next()?)?;
        parts.next().map_or(Some(command), |own| command.subcommand(own))
    }

    /// The command or subcommand that these arguments call.
    pub fn called_by(args: &[&[u8]]) -> Option<&'static Self> {
        let command = Self::named(args.first()?)?;
        match args.get(1) {
            Some(name) if command.is_container() => command.subcommand(name),
            _ => Some(command),
        }
    }

    /// What a group executes for a call that begins with `name`, which has to be in upper case.
    #[inline]
    pub fn of_call(name: &[u8]) -> Option<&'static Self> {
        let is_it = |own: &[u8]| {
            own.len() == name.len()
                && own.iter().zip(name).all(|(a, b)| a.to_ascii_uppercase() == *b)
        };
        candidates(&OF_GROUPS, name).find(|command| is_it(command.name.as_bytes()))
    }

    /// The same of a whole call, which may name a subcommand.
    #[inline]
    pub fn executed_for(args: &[&[u8]]) -> Option<&'static Self> {
        Some(Self::of_call(args.first()?)?.narrowed(args.get(1).copied()))
    }

    /// Whether `name`, in any case, is its name.
    #[inline]
    pub fn is_named(&self, name: &[u8]) -> bool {
        let own = self.name.as_bytes();
        own.len() == name.len() && own.iter().zip(name).all(|(a, b)| *a == b.to_ascii_lowercase())
    }

    /// The commands of clients, by name and without subcommands.
    pub fn all() -> impl ExactSizeIterator<Item = &'static Self> + Clone {
        SORTED.iter().copied()
    }

    /// The same, each followed by its subcommands.
    pub fn all_with_subcommands() -> impl Iterator<Item = &'static Self> + Clone {
        Self::all().flat_map(|command| [command].into_iter().chain(command.subcommands()))
    }
}

#[inline]
fn candidates(
    table: &'static Table,
    name: &[u8],
) -> impl Iterator<Item = &'static Command> + use<> {
    table[bucket_of(name)..].iter().map_while(|command| *command)
}

/// The same for upper and lower case. Long names share buckets, so that a huge one costs no more.
#[inline]
const fn bucket_of(name: &[u8]) -> usize {
    let (mut hash, mut at) = (name.len(), 0);
    while at < name.len() && at < 12 {
        hash = hash.wrapping_mul(37).wrapping_add((name[at] | 0x20) as usize);
        at += 1;
    }
    hash % BUCKETS
}

const fn table(is_of_groups: bool) -> Table {
    let (mut table, mut families): (Table, _) = ([None; _], FAMILIES);
    while let [family, later @ ..] = families {
        let mut rows = *family;
        while let [row, rest @ ..] = rows {
            let is_call = matches!(row.id, Id::Call(_));
            let belongs = if is_of_groups { is_call || row.id.is_keyed() } else { !is_call };
            if belongs && row.container.index() == row.id.index() {
                let mut at = bucket_of(row.name.as_bytes());
                while table[at].is_some() {
                    at += 1;
                }
                table[at] = Some(row);
            }
            rows = rest;
        }
        families = later;
    }
    table
}
