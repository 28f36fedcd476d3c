//! The initial data for the keys of a generated command.

use fastrand::Rng;
use sunstar_commands::Command;

use super::values::{FIRST_KEY_PLACEHOLDER, LONG_NUMERIC_STRING};

/// A key's value, as the `;`-separated commands that create it. The key is implicit unless marked by `<key>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fixture(&'static str);

/// The candidate key contents for each command group. `N` is replaced by a different number for each key.
const FIXTURES: &[(&str, &str)] = &[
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

/// Setup commands that give a key of each type large values. Used to test commands that repeat their arguments.
const LARGE_FIXTURES: &[(&str, &str)] = &[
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

impl Fixture {
    /// The size in bytes of the large test values, used for generated commands that repeat their arguments.
    pub const LARGE_BYTES: usize = 64 << 10;

    /// Picks initial key data of the type that `command` operates on, or of any type for a generic command.
    pub(super) fn for_command(command: &Command, random: &mut Rng) -> Self {
        Self::choose(FIXTURES, command, random)
    }

    /// Picks initial key data with large values, of the type that `command` operates on.
    pub(super) fn large_values_for_command(command: &Command, random: &mut Rng) -> Self {
        Self::choose(LARGE_FIXTURES, command, random)
    }

    fn choose(all: &[(&str, &'static str)], command: &Command, random: &mut Rng) -> Self {
        let matching: Vec<_> = all.iter().filter(|it| it.0 == command.group).collect();
        Self(random.choice(matching).or_else(|| random.choice(all)).expect("there are some").1)
    }

    /// Returns initial key data of a different Redis type.
    #[must_use]
    pub fn with_other_redis_type(self) -> Self {
        Self(if self.0.starts_with("HSET") { "SET N" } else { "HSET 1 N" })
    }

    /// Returns the commands that fill `key` with this test data. `number`, the key's index, varies the values.
    pub fn setup_commands(self, key: &str, number: usize) -> Vec<Vec<String>> {
        let text =
            self.0.replace("LONG", LONG_NUMERIC_STRING).replace('N', &(4 + number).to_string());
        let command = |line: &str| {
            let word = |it: &str| match it {
                "LARGE" => "x".repeat(Self::LARGE_BYTES),
                _ => it.to_owned(),
            };
            let mut words: Vec<_> = line.split(' ').map(word).collect();
            match words.iter_mut().find(|word| *word == FIRST_KEY_PLACEHOLDER) {
                Some(word) => key.clone_into(word),
                None => words.insert(1, key.to_owned()),
            }
            words
        };
        text.split(';').map(command).collect()
    }
}
