//! Generates random commands (*draws*) from the command table, for tests and the simulator.
//!
//! ```text
//! row ─┬─ synopsis ──▶ options, and a value for each name (`values`)
//!      ├─ keys ──────▶ which of these the caller's keys replace
//!      └─ group ─────▶ what those keys should hold (`Fixture`)
//! ```
//!
//! So a new row is drawn without a change here. A synopsis does not say which options exclude each other, so some draws
//! are errors. Words are text without spaces, waits are short, and a TTL has either passed or lasts for years.
//!
//! A *repeating* draw names the same field, member, ID or pattern again and again, on keys whose values are large.

mod fixture;
mod values;

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_commands::{BehaviorInScripts, Command, Id};

pub use self::fixture::Fixture;
use self::values::FIRST_KEY_PLACEHOLDER;

/// The maximum number of distinct keys in a generated command: a destination and three sources.
pub const KEYS_MAX: usize = 4;

/// A randomly generated command with its arguments.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GeneratedCommand {
    /// The command's row in the command table.
    pub command: &'static Command,
    /// The command's uppercase name and subcommand, followed by its arguments.
    pub words: Vec<String>,
    /// The command uses the first `key_count` of the key names that were given to the generator.
    pub key_count: usize,
    /// The data that the command's keys should hold.
    pub fixture: Fixture,
}

/// Iterates over the client commands that groups execute, including those that they execute only in scripts.
/// `FEED` is left out: it takes prefixes and cursors instead of keys, and runs in no transaction.
pub fn state_machine_commands() -> impl Iterator<Item = &'static Command> + Clone {
    Command::all_with_subcommands().filter(|row| {
        use BehaviorInScripts::{Allowed, ReplacedByCommand};
        let runs = matches!(row.container().in_scripts, Allowed | ReplacedByCommand(_));
        row.id.is_keyed() && !row.keys.is_empty() && !matches!(row.id, Id::Feed(_))
            || runs && if row.is_subcommand() { !row.keys.is_empty() } else { !row.is_container() }
    })
}

impl GeneratedCommand {
    /// Generates random arguments for `command`. Occasionally a key is used twice.
    pub fn random(command: &'static Command, keys: &[String; KEYS_MAX], random: &mut Rng) -> Self {
        let repeats = ArgumentRepetition { count: random.usize(1..KEYS_MAX), are_identical: false };
        let mut words = random_args(command, &keys[0], repeats, random);
        let mut key_count = 0;
        for run in command.keys {
            for at in run.positions(words.len(), |at| words[at].as_bytes()) {
                let is_new = key_count == 0 || key_count < KEYS_MAX && random.u8(..12) > 0;
                words[at].clone_from(&keys[if is_new { key_count } else { 0 }]);
                key_count += usize::from(is_new);
            }
        }
        Self { command, words, key_count, fixture: Fixture::for_command(command, random) }
    }

    /// Generates arguments in which every repeatable part occurs `count` times, key lists alternate between two keys,
    /// and random sampling requests `count` elements. The keys' content has elements of [`Fixture::LARGE_BYTES`].
    pub fn generate_with_repeated_args(
        command: &'static Command,
        keys: &[String; KEYS_MAX],
        count: usize,
        random: &mut Rng,
    ) -> Self {
        let repeats = ArgumentRepetition { count, are_identical: true };
        let mut words = random_args(command, &keys[0], repeats, random);
        let mut key_count = 0;
        for run in command.keys {
            let first = key_count.min(KEYS_MAX - 2);
            for (number, at) in run.positions(words.len(), |at| words[at].as_bytes()).enumerate() {
                words[at].clone_from(&keys[first + number % 2]);
                key_count = key_count.max(first + number % 2 + 1);
            }
        }
        let fixture = Fixture::large_values_for_command(command, random);
        Self { command, words, key_count, fixture }
    }

    /// Returns whether the command picks elements or keys at random.
    pub fn has_random_result(&self) -> bool {
        self.command.name.contains("rand") || self.command.name == "spop"
    }
}

/// How to expand the repeatable parts (`...`) of a command's synopsis.
#[derive(Clone, Copy)]
struct ArgumentRepetition {
    count: usize,
    /// Whether every repetition has the same options and values as the first.
    are_identical: bool,
}

/// Generates a command's name and arguments, with arbitrary placeholders in the key positions.
fn random_args(
    command: &Command,
    first_key: &str,
    repeats: ArgumentRepetition,
    random: &mut Rng,
) -> Vec<String> {
    let spaced = ["[", "]", "<", ">"]
        .iter()
        .fold(command.synopsis.to_owned(), |text, it| text.replace(it, &format!(" {it} ")));
    let synopsis: Vec<_> = spaced.split_whitespace().filter(|it| !it.ends_with(':')).collect();
    let (mut names, mut drawn) = (Vec::new(), BTreeMap::new());
    expand_synopsis(&synopsis, repeats, random, &mut names);
    let mut words: Vec<_> = command.name.split('|').map(str::to_ascii_uppercase).collect();
    let mut pick = |name| values::pick_value(command, name, &names, random);
    words.extend(names.iter().map(|&name| {
        match name {
            "num-vertices" => (2 + repeats.count).to_string(),
            _ if is_keyword(name) => name.to_owned(),
            "numkeys" | "numfields" | "numids" => repeats.count.to_string(),
            _ if !repeats.are_identical => pick(name).replace(FIRST_KEY_PLACEHOLDER, first_key),
            "count" if command.name.contains("rand") => format!("-{}", repeats.count),
            "field" | "member" => values::LARGE_FIELD_NAME.to_owned(),
            _ => drawn
                .entry(name)
                .or_insert_with(|| pick(name))
                .replace(FIRST_KEY_PLACEHOLDER, first_key),
        }
    }));
    words
}

/// Picks random arguments that match a command's syntax description, or a bracketed part of it. All repeatable parts
/// get the same count, so that keys agree with their count, weights and IDs.
fn expand_synopsis<'a>(
    synopsis: &[&'a str],
    repeats: ArgumentRepetition,
    random: &mut Rng,
    names: &mut Vec<&'a str>,
) {
    let items = split_synopsis(synopsis);
    let choices: Vec<_> = items.split(|item| *item == ["|"]).collect();
    let mut rest = choices[random.usize(..choices.len())];
    loop {
        let (token, item);
        (token, item, rest) = match rest {
            // Other keywords are repeated with each value, but `WEIGHTS` appears once, before all its values.
            [item @ ["WEIGHTS"], rest @ ..] => (None, *item, rest),
            [[token], item, rest @ ..] if is_keyword(token) => (Some(*token), *item, rest),
            [item, rest @ ..] => (None, *item, rest),
            [] => return,
        };
        let is_repeated = matches!(rest, [["..."], ..]);
        rest = &rest[usize::from(is_repeated)..];
        let (start, count) = (names.len(), if is_repeated { repeats.count } else { 1 });
        let (readings, copies) = if repeats.are_identical { (1, count - 1) } else { (count, 0) };
        for _ in 0..readings {
            if item[0] == "[" && random.bool() {
                continue;
            }
            names.extend(token);
            match item {
                [_, inner @ .., _] => expand_synopsis(inner, repeats, random, names),
                _ => names.extend(item),
            }
        }
        let reading = start..names.len();
        (0..copies).for_each(|_| names.extend_from_within(reading.clone()));
    }
}

/// Splits a synopsis into single words and outermost bracketed groups.
fn split_synopsis<'a, 'b>(synopsis: &'b [&'a str]) -> Vec<&'b [&'a str]> {
    let mut depth = 0;
    let ends_item = |word: &&str| {
        depth += i32::from(matches!(*word, "[" | "<")) - i32::from(matches!(*word, "]" | ">"));
        depth == 0
    };
    synopsis.split_inclusive(ends_item).collect()
}

fn is_keyword(word: &str) -> bool {
    word.starts_with(|letter: char| letter.is_ascii_uppercase())
}
