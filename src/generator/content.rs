//! What the keys of a drawn command hold.

use fastrand::Rng;
use sunstar_commands::Command;

use super::values::{FIRST_KEY, LONG};

/// A value: the commands that make it, without their key unless they say where, and with `;` between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content(&'static str);

/// By the group of the commands that work on them. `N` differs from key to key.
const CONTENTS: &[(&str, &str)] = &[
    ("string", "SET 1N"),
    ("string", "SET LONG"),
    ("bitmap", "SET bitsN"),
    ("hyperloglog", "PFADD 1 2 3 N"),
    ("list", "RPUSH 3 1 2 1 N"),
    ("list", "RPUSH N 1 2 3 LONG"),
    ("list", "RPUSH 1"),
    ("hash", "HSET 1 10 2 20 3 N"),
    ("hash", "HSET 1 10 2 N LONG 30"),
    ("hash", "HSET 1 10 2 20 3 N;HPEXPIREAT 7000000000000 FIELDS 2 1 3"),
    ("set", "SADD 1 2 3 N"),
    ("set", "SADD 1 2 N LONG"),
    ("sorted-set", "ZADD 1 1 2 2 3 3 N N"),
    ("sorted-set", "ZADD 1 1 2 LONG 3 3 N N"),
    ("geo", "GEOADD 1 1 1 2 2 2 3 3 3 N N N"),
    ("stream", "XADD 1 a N;XADD 2 b 2;XADD 4 c LONG"),
    (
        "stream",
        "XADD 1 a N;XADD 2 b 2;XGROUP CREATE <key> g 0;XREADGROUP GROUP g 1 STREAMS <key> >;XADD 4 c LONG",
    ),
];

/// The commands that give a key of each type its large content, for draws that repeat arguments.
const LARGE_CONTENTS: &[(&str, &str)] = &[
    ("string", "SET LARGE"),
    ("bitmap", "SET LARGE"),
    ("hyperloglog", "PFADD 1 2 3 N"),
    ("list", "RPUSH LARGE 1 2 3 LARGE"),
    ("hash", "HSET 1 LARGE"),
    ("hash", "HSET 1 LARGE 2 N;HPEXPIREAT 7000000000000 FIELDS 1 1"),
    ("set", "SADD 1 LARGE"),
    ("sorted-set", "ZADD 1 1 2 LARGE"),
    ("geo", "GEOADD 1 1 1 2 2 LARGE"),
    (
        "stream",
        "XADD 1 a LARGE;XADD 2 b LARGE;XADD 3 c LARGE;XGROUP CREATE <key> g 0;XREADGROUP GROUP g 1 STREAMS <key> >;\
         XADD 4 d LARGE",
    ),
];

impl Content {
    /// Bytes of the strings and elements that repeating draws meet.
    pub const LARGE_BYTES: usize = 64 << 10;

    /// One that suits the command's group, or any if the group has no type.
    pub(super) fn for_command(command: &Command, random: &mut Rng) -> Self {
        Self::choose(CONTENTS, command, random)
    }

    /// A content with large values that suits the command's group.
    pub(super) fn large_for_command(command: &Command, random: &mut Rng) -> Self {
        Self::choose(LARGE_CONTENTS, command, random)
    }

    fn choose(all: &[(&str, &'static str)], command: &Command, random: &mut Rng) -> Self {
        let suited: Vec<_> = all.iter().filter(|it| it.0 == command.group).collect();
        Self(random.choice(suited).or_else(|| random.choice(all)).expect("there are some").1)
    }

    /// One of another type.
    #[must_use]
    pub fn other(self) -> Self {
        Self(if self.0.starts_with("HSET") { "SET N" } else { "HSET 1 N" })
    }

    /// The commands that store it in an absent key, which is the command's key of this `number`.
    pub fn commands(self, key: &str, number: usize) -> Vec<Vec<String>> {
        let text = self.0.replace("LONG", LONG).replace('N', &(4 + number).to_string());
        let command = |line: &str| {
            let word = |it: &str| match it {
                "LARGE" => "x".repeat(Self::LARGE_BYTES),
                _ => it.to_owned(),
            };
            let mut words: Vec<_> = line.split(' ').map(word).collect();
            match words.iter_mut().find(|word| *word == FIRST_KEY) {
                Some(word) => key.clone_into(word),
                None => words.insert(1, key.to_owned()),
            }
            words
        };
        text.split(';').map(command).collect()
    }
}
