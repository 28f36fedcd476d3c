//! Looks up commands by name, in hash tables that are built at compile time.
//!
//! One table has client commands, the other state machine commands: a name such as `EXEC` differs between them.

use std::sync::LazyLock;

use sunstar_base::collections::ColdSort;

use crate::families::FAMILIES;
use crate::{Command, Id};

/// A hash table with linear probing, and extra buckets at the end instead of wrapping around.
type CommandHashTable = [Option<&'static Command>; BUCKET_COUNT + 16];

const BUCKET_COUNT: usize = 1_024;

static CLIENT_COMMANDS: CommandHashTable = build_table(false);
static STATE_MACHINE_COMMANDS: CommandHashTable = build_table(true);

static SORTED_COMMANDS: LazyLock<Vec<&Command>> = LazyLock::new(|| {
    let mut all: Vec<_> = CLIENT_COMMANDS.iter().flatten().copied().collect();
    all.cold_sort_by_key(|command| command.name);
    all
});

impl Command {
    /// Looks up a client command by its case-insensitive name.
    #[inline]
    pub fn for_client(name: &[u8]) -> Option<&'static Self> {
        candidates_for_name(&CLIENT_COMMANDS, name).find(|command| command.is_named(name))
    }

    /// Looks up a client command, or a subcommand written as in `client|id`.
    pub fn by_full_name(name: &[u8]) -> Option<&'static Self> {
        let mut parts = name.splitn(2, |&byte| byte == b'|');
        let command = Self::for_client(parts.next()?)?;
        parts.next().map_or(Some(command), |sub_name| command.subcommand(sub_name))
    }

    /// Looks up the client command or subcommand that `args` invoke.
    pub fn from_args(args: &[&[u8]]) -> Option<&'static Self> {
        let command = Self::for_client(args.first()?)?;
        match args.get(1) {
            Some(name) if command.is_container() => command.subcommand(name),
            _ => Some(command),
        }
    }

    /// Looks up a command that groups execute by its name, which must be in upper case.
    #[inline]
    pub fn by_call_name(name: &[u8]) -> Option<&'static Self> {
        let matches_name = |row_name: &[u8]| {
            row_name.len() == name.len()
                && row_name.iter().zip(name).all(|(a, b)| a.to_ascii_uppercase() == *b)
        };
        candidates_for_name(&STATE_MACHINE_COMMANDS, name)
            .find(|command| matches_name(command.name.as_bytes()))
    }

    /// Looks up the command or subcommand that a group executes for `args`.
    #[inline]
    pub fn from_call(args: &[&[u8]]) -> Option<&'static Self> {
        Some(Self::by_call_name(args.first()?)?.resolve_subcommand(args.get(1).copied()))
    }

    /// Returns whether the command is called `name`, ignoring case.
    #[inline]
    pub fn is_named(&self, name: &[u8]) -> bool {
        let own_name = self.name.as_bytes();
        own_name.len() == name.len()
            && own_name.iter().zip(name).all(|(a, b)| *a == b.to_ascii_lowercase())
    }

    /// Iterates over all client commands, sorted by name and without subcommands.
    pub fn all() -> impl ExactSizeIterator<Item = &'static Self> + Clone {
        SORTED_COMMANDS.iter().copied()
    }

    /// Iterates over all client commands, each followed by its subcommands.
    pub fn all_with_subcommands() -> impl Iterator<Item = &'static Self> + Clone {
        Self::all().flat_map(|command| [command].into_iter().chain(command.subcommands()))
    }
}

#[inline]
fn candidates_for_name(
    table: &'static CommandHashTable,
    name: &[u8],
) -> impl Iterator<Item = &'static Command> + use<> {
    table[bucket_of(name)..].iter().map_while(|command| *command)
}

/// Hashes a name case-insensitively. Only the first 12 bytes are used, so a huge name costs no more.
#[inline]
const fn bucket_of(name: &[u8]) -> usize {
    let (mut hash, mut at) = (name.len(), 0);
    while at < name.len() && at < 12 {
        hash = hash.wrapping_mul(37).wrapping_add((name[at] | 0x20) as usize);
        at += 1;
    }
    hash % BUCKET_COUNT
}

const fn build_table(is_of_groups: bool) -> CommandHashTable {
    let (mut table, mut families): (CommandHashTable, _) = ([None; _], FAMILIES);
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
