//! The commands there are: from this table they are carried out, and told by `COMMAND`.
//!
//! Each group of commands has a file of rows. Summaries, flags, versions and the access to keys are those of
//! Redis 7.2. Commands that groups execute take their arity, flags and keys from `base::signature`.

mod bitmaps;
mod cluster;
mod collections;
mod connection;
mod generic;
mod geo;
mod hyperloglog;
mod pubsub;
mod scripting;
mod server;
mod strings;
mod transactions;

use std::fmt;

pub(crate) use sunstar_base::signature::{Keys, Search, accepts};
use sunstar_base::signature::{Signature, is_readonly};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict};

/// All commands, by name.
pub(crate) static COMMANDS: &[Command] = &SORTED;

static SORTED: [Command; COUNT] = sorted();

/// The rows of all groups, in whatever order.
const GROUPS: &[&[Command]] = &[
    bitmaps::ROWS,
    cluster::ROWS,
    collections::ROWS,
    connection::ROWS,
    generic::ROWS,
    geo::ROWS,
    hyperloglog::ROWS,
    pubsub::ROWS,
    scripting::ROWS,
    server::ROWS,
    strings::ROWS,
    transactions::ROWS,
];

/// Carries a command out.
pub(crate) type Handler = fn(&mut Gateway, &mut Connection, Args<'_>) -> Verdict;

/// How a command is carried out.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Here, in its turn among the replies.
    Here(Handler),
    /// Here, when all before it is answered: it changes what the connection is, or tells of it.
    Alone(Handler),
    /// By the word that follows.
    Words(&'static [Word]),
    /// By the group of its keys.
    Keys(Native),
}

/// The command of the native protocol that does the same: it is shorter, and answered by a number or a
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Native {
    /// None but a call, which has the arguments as they are.
    Call,
    /// A call that may wait for an element.
    Blocking,
    Get,
    /// Without options; with them it is a call.
    Set,
    Append,
    /// By one, up or down.
    Increment(i64),
    /// By the second argument, up or down.
    IncrementBy(i64),
    /// Of one key; of several it is a call.
    Delete,
}

/// A command of a command (`CLIENT ID`).
pub(crate) struct Word {
    /// In lower case; empty: the command alone.
    pub(crate) name: &'static str,
    /// Its arguments, both names included; negative: at least so many.
    pub(crate) arity: i32,
    /// Separated by blanks, as `COMMAND` tells them.
    pub(crate) flags: &'static str,
    pub(crate) keys: &'static [Keys],
    pub(crate) since: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: Handler,
}

/// A command.
#[derive(Clone, Copy)]
pub(crate) struct Command {
    /// In lower case.
    pub(crate) name: &'static str,
    /// Its arguments, the name included; negative: at least so many.
    pub(crate) arity: i32,
    /// Separated by blanks, as `COMMAND` tells them.
    pub(crate) flags: &'static str,
    pub(crate) keys: &'static [Keys],
    pub(crate) group: &'static str,
    pub(crate) since: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: Run,
}

/// What was called: a command, or a command of a command.
#[derive(Clone, Copy)]
pub(crate) struct Called {
    pub(crate) command: &'static Command,
    pub(crate) word: Option<&'static Word>,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl From<&'static Command> for Called {
    fn from(command: &'static Command) -> Self {
        Self { command, word: None }
    }
}

/// `client|id`, as Redis has it in lists.
impl fmt::Display for Called {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.word {
            Some(word) if !word.name.is_empty() => write!(f, "{}|{}", self.command.name, word.name),
            _ => f.write_str(self.command.name),
        }
    }
}

impl fmt::Debug for Called {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Called {
    /// A command, then each of its subcommands.
    pub(crate) fn with_words(command: &'static Command) -> impl Iterator<Item = Self> {
        [None].into_iter().chain(command.words().map(Some)).map(move |word| Self { command, word })
    }

    /// Whether `COMMAND` tells this flag of it.
    pub(crate) fn has(self, flag: &str) -> bool {
        has(self.flags(), flag)
    }

    /// Separated by blanks, as `COMMAND` tells them.
    pub(crate) fn flags(self) -> &'static str {
        self.word.map_or(self.command.flags, |word| word.flags)
    }

    /// Whether it is `PUBLISH` or `SPUBLISH`.
    pub(crate) fn publishes(self) -> bool {
        matches!(self.command.name, "publish" | "spublish")
    }

    pub(crate) fn keys(self) -> &'static [Keys] {
        if self.command.group == "pubsub" { &[] } else { self.key_specs() }
    }

    /// What cluster clients route by: keys, or shard channels.
    pub(crate) fn key_specs(self) -> &'static [Keys] {
        self.word.map_or(self.command.keys, |word| word.keys)
    }

    /// The keys as one run, which is all that older clients know of: first, last and step; zeros if there
    /// are none.
    pub(crate) fn key_range(self) -> (i32, i32, i32) {
        let all = self.key_specs().iter().filter(|keys| keys.search() == Search::Range);
        let Some(first) = all.clone().map(|keys| keys.first).min() else { return (0, 0, 0) };
        // What counts from the end is behind all that does not.
        let last = all.map(|keys| keys.last).max_by_key(|last| last.cast_unsigned());
        (first, last.unwrap_or(first), self.key_specs()[0].step)
    }

    pub(crate) fn arity(self) -> i32 {
        self.word.map_or(self.command.arity, |word| word.arity)
    }

    /// Its categories of access, with `@`.
    pub(crate) fn categories(self) -> Vec<&'static str> {
        let name = self.command.name;
        let of_flags = [
            ("write", "@write"),
            ("readonly", "@read"),
            ("admin", "@admin"),
            ("pubsub", "@pubsub"),
            ("blocking", "@blocking"),
        ];
        let mut categories: Vec<&str> = Vec::new();
        categories.extend(of_flags.iter().filter(|(flag, _)| self.has(flag)).map(|(_, own)| own));
        categories.retain(|&category| category != "@read" || !self.command.runs_script());
        if matches!(name, "lastsave" | "role") {
            categories.push("@admin");
        }
        let is_dangerous =
            matches!(name, "flushall" | "flushdb" | "info" | "keys" | "restore" | "swapdb");
        if is_dangerous || categories.contains(&"@admin") {
            categories.push("@dangerous");
        }
        // A container alone has none of its words'.
        let is_container = matches!(self.command.run, Run::Words(_)) && self.command.arity < -1;
        match self.command.group {
            _ if is_container && self.word.is_none() => {}
            _ if matches!(name, "asking" | "command" | "readonly" | "readwrite" | "wait") => {
                categories.push("@connection");
            }
            _ if matches!(name, "dbsize" | "flushall" | "flushdb" | "swapdb") => {
                categories.push("@keyspace");
            }
            _ if name.starts_with("sort") => {
                categories.extend(["@set", "@sortedset", "@list", "@dangerous"]);
            }
            "hash" => categories.push("@hash"),
            "list" => categories.push("@list"),
            "set" => categories.push("@set"),
            "sorted-set" => categories.push("@sortedset"),
            "stream" => categories.push("@stream"),
            "geo" => categories.push("@geo"),
            "hyperloglog" => categories.push("@hyperloglog"),
            "generic" => categories.push("@keyspace"),
            "string" => categories.push("@string"),
            "bitmap" => categories.push("@bitmap"),
            "connection" => categories.push("@connection"),
            "scripting" => categories.push("@scripting"),
            "transactions" => categories.push("@transaction"),
            _ => {}
        }
        categories.push(if self.has("fast") { "@fast" } else { "@slow" });
        categories
    }
}

impl Command {
    /// A command that the state machine knows by the same [`Signature`].
    const fn shared(
        name: &str,
        group: &'static str,
        since: &'static str,
        summary: &'static str,
        run: Run,
    ) -> Self {
        let Signature { name, arity, flags, keys } = Signature::of(name);
        Self { name, arity, flags, keys, group, since, summary, run }
    }

    /// Such a command that always travels as a call.
    const fn call(
        name: &str,
        group: &'static str,
        since: &'static str,
        summary: &'static str,
    ) -> Self {
        Self::shared(name, group, since, summary, Run::Keys(Native::Call))
    }

    const fn blocking(self) -> Self {
        Self { run: Run::Keys(Native::Blocking), ..self }
    }

    /// Whether `name`, in any case, is its name.
    pub(crate) const fn is_called(&self, name: &[u8]) -> bool {
        name.eq_ignore_ascii_case(self.name.as_bytes())
    }

    /// Whether it changes nothing.
    pub(crate) fn reads(&self) -> bool {
        is_readonly(self.flags)
    }

    /// The commands of this command.
    pub(crate) fn words(&self) -> impl Iterator<Item = &'static Word> + Clone {
        let words = if let Run::Words(words) = self.run { words } else { &[] };
        words.iter().filter(|word| !word.name.is_empty())
    }

    /// Where it stands in [`COMMANDS`].
    pub(crate) fn position(&'static self) -> usize {
        COMMANDS.element_offset(self).expect("there are no other commands")
    }

    /// Whether a command of so many arguments may be one.
    pub(crate) fn accepts(&self, count: usize) -> bool {
        accepts(self.arity, count)
    }

    /// Whether it is carried out at once also after `MULTI`.
    pub(crate) fn ends_queue(&self) -> bool {
        matches!(self.name, "discard" | "exec" | "multi" | "quit" | "reset" | "watch")
    }

    pub(crate) fn runs_script(&self) -> bool {
        self.group == "scripting" && !self.keys.is_empty()
    }
}

impl Word {
    pub(crate) const fn new(
        name: &'static str,
        arity: i32,
        flags: &'static str,
        since: &'static str,
        summary: &'static str,
        run: Handler,
    ) -> Self {
        Self { name, arity, flags, keys: &[], since, summary, run }
    }

    pub(crate) fn accepts(&self, count: usize) -> bool {
        accepts(self.arity, count)
    }
}

/// Whether `flag` is among these, which blanks separate.
fn has(flags: &str, flag: &str) -> bool {
    flags.split(' ').any(|own| own == flag)
}

const COUNT: usize = {
    let (mut count, mut group) = (0, 0);
    while group < GROUPS.len() {
        count += GROUPS[group].len();
        group += 1;
    }
    count
};

/// The rows of all groups, by name: each is put behind those whose names are lower.
#[expect(clippy::large_stack_arrays, reason = "it runs only at compile time")]
const fn sorted() -> [Command; COUNT] {
    let mut rows = [GROUPS[0][0]; COUNT];
    let (mut count, mut group) = (0, 0);
    while group < GROUPS.len() {
        let mut row = 0;
        while row < GROUPS[group].len() {
            let mut at = count;
            while at > 0 && is_less(GROUPS[group][row].name, rows[at - 1].name) {
                rows[at] = rows[at - 1];
                at -= 1;
            }
            rows[at] = GROUPS[group][row];
            (count, row) = (count + 1, row + 1);
        }
        group += 1;
    }
    rows
}

const fn is_less(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at < other.len() && (at == one.len() || one[at] < other[at])
}

/// The longest name, and room.
const NAME_MAX: usize = 32;

/// The command called `name`, in any case.
pub(crate) fn find(name: &[u8]) -> Option<&'static Command> {
    let mut buffer = [0; NAME_MAX];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let position = COMMANDS.binary_search_by(|command| command.name.as_bytes().cmp(lower)).ok()?;
    Some(&COMMANDS[position])
}

/// The same; a word of a command is named as in lists: `client|id`.
pub(crate) fn find_called(name: &[u8]) -> Option<Called> {
    let mut parts = name.splitn(2, |&byte| byte == b'|');
    let command = find(parts.next()?)?;
    let Some(given) = parts.next() else { return Some(command.into()) };
    let word = command.words().find(|word| given.eq_ignore_ascii_case(word.name.as_bytes()))?;
    Some(Called { command, word: Some(word) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_order_and_found_in_any_case() {
        for pair in COMMANDS.windows(2) {
            assert!(pair[0].name < pair[1].name, "{} {}", pair[0].name, pair[1].name);
        }
        assert_eq!(find(b"GeT").map(|command| command.name), Some("get"));
        assert!(find(b"getx").is_none() && find(&[b'a'; 99]).is_none() && find(b"").is_none());
    }

    #[test]
    fn what_reads_says_so_first() {
        assert!(COMMANDS.iter().all(|command| command.reads() == has(command.flags, "readonly")));
    }
}
