//! Draws commands from the table, for tests and the simulator.
//!
//! ```text
//! row ─┬─ synopsis ──▶ options, and a value for each name (`values`)
//!      ├─ keys ──────▶ which of these the caller's keys replace
//!      └─ group ─────▶ what those keys should hold (`Content`)
//! ```
//!
//! So a new row is drawn without a change here. A synopsis does not say which options exclude each other, so some draws are
//! errors. Words are text without spaces, waits are short, and a lifetime is either over or lasts for years.
//!
//! A *repeating* draw names the same field, member, ID or pattern again and again, on keys whose values are large.

mod content;
mod values;

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_commands::{Command, InScripts};

pub use self::content::Content;

/// Different keys of one command, at most: a destination and three sources.
pub const KEYS_MAX: usize = 4;

/// A command with its arguments.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sample {
    /// Its row.
    pub command: &'static Command,
    /// With its names, which are in upper case.
    pub words: Vec<String>,
    /// How many of the caller's keys it names: always the first ones.
    pub key_count: usize,
    /// What they should hold.
    pub content: Content,
}

/// The rows that groups execute for clients, if only in scripts.
pub fn rows() -> impl Iterator<Item = &'static Command> + Clone {
    Command::all_with_subcommands().filter(|row| {
        let runs = matches!(row.container().in_scripts, InScripts::Runs | InScripts::RunsAs(_));
        row.id.is_keyed() && !row.keys.is_empty()
            || runs && if row.is_subcommand() { !row.keys.is_empty() } else { !row.is_container() }
    })
}

impl Sample {
    /// Draws arguments for `command`. Now and then it names a key twice.
    pub fn draw(command: &'static Command, keys: &[String; KEYS_MAX], random: &mut Rng) -> Self {
        let repeats = Repeats { count: random.usize(1..KEYS_MAX), are_alike: false };
        let mut words = words_of(command, &keys[0], repeats, random);
        let mut key_count = 0;
        for run in command.keys {
            for at in run.find(words.len(), |at| words[at].as_bytes()) {
                let is_new = key_count == 0 || key_count < KEYS_MAX && random.u8(..12) > 0;
                words[at].clone_from(&keys[if is_new { key_count } else { 0 }]);
                key_count += usize::from(is_new);
            }
        }
        Self { command, words, key_count, content: Content::for_command(command, random) }
    }

    /// Draws arguments for `command` in which whatever may be repeated stands `count` times, and a list of keys names two by
    /// turns. A count of random elements asks for as many. Its content has elements of [`Content::LARGE_BYTES`].
    pub fn draw_repeating(
        command: &'static Command,
        keys: &[String; KEYS_MAX],
        count: usize,
        random: &mut Rng,
    ) -> Self {
        let mut words = words_of(command, &keys[0], Repeats { count, are_alike: true }, random);
        let mut key_count = 0;
        for run in command.keys {
            let first = key_count.min(KEYS_MAX - 2);
            for (number, at) in run.find(words.len(), |at| words[at].as_bytes()).enumerate() {
                words[at].clone_from(&keys[first + number % 2]);
                key_count = key_count.max(first + number % 2 + 1);
            }
        }
        Self { command, words, key_count, content: Content::large_for_command(command, random) }
    }

    /// Whether chance decides which elements or keys it takes.
    pub fn is_random(&self) -> bool {
        self.command.name.contains("rand") || self.command.name == "spop"
    }
}

/// How the parts of a synopsis are repeated that may be.
#[derive(Clone, Copy)]
struct Repeats {
    count: usize,
    /// Each repeat has the options and values of the first.
    are_alike: bool,
}

/// A command's names and arguments, in which any word stands for a key.
fn words_of(command: &Command, first_key: &str, repeats: Repeats, random: &mut Rng) -> Vec<String> {
    let spaced = ["[", "]", "<", ">"]
        .iter()
        .fold(command.synopsis.to_owned(), |text, it| text.replace(it, &format!(" {it} ")));
    let synopsis: Vec<_> = spaced.split_whitespace().filter(|it| !it.ends_with(':')).collect();
    let (mut names, mut drawn) = (Vec::new(), BTreeMap::new());
    expand(&synopsis, repeats, random, &mut names);
    let mut words: Vec<_> = command.name.split('|').map(str::to_ascii_uppercase).collect();
    let mut draw = |name| values::draw(command, name, &names, random);
    words.extend(names.iter().map(|&name| match name {
        "num-vertices" => (2 + repeats.count).to_string(),
        _ if is_token(name) => name.to_owned(),
        "numkeys" | "numfields" | "numids" => repeats.count.to_string(),
        _ if !repeats.are_alike => draw(name).replace(values::FIRST_KEY, first_key),
        "count" if command.name.contains("rand") => format!("-{}", repeats.count),
        "field" | "member" => values::LARGE_NAME.to_owned(),
        _ => drawn.entry(name).or_insert_with(|| draw(name)).replace(values::FIRST_KEY, first_key),
    }));
    words
}

/// Chooses one reading of a synopsis, or of what stands between two of its brackets. Everything is repeated equally often,
/// so that keys agree with their count, their weights and their IDs.
fn expand<'a>(synopsis: &[&'a str], repeats: Repeats, random: &mut Rng, names: &mut Vec<&'a str>) {
    let items = items_of(synopsis);
    let choices: Vec<_> = items.split(|item| *item == ["|"]).collect();
    let mut rest = choices[random.usize(..choices.len())];
    loop {
        let (token, item);
        (token, item, rest) = match rest {
            // It is the one token that is not repeated with its values.
            [item @ ["WEIGHTS"], rest @ ..] => (None, *item, rest),
            [[token], item, rest @ ..] if is_token(token) => (Some(*token), *item, rest),
            [item, rest @ ..] => (None, *item, rest),
            [] => return,
        };
        let is_repeated = matches!(rest, [["..."], ..]);
        rest = &rest[usize::from(is_repeated)..];
        let (start, count) = (names.len(), if is_repeated { repeats.count } else { 1 });
        let (readings, copies) = if repeats.are_alike { (1, count - 1) } else { (count, 0) };
        for _ in 0..readings {
            if item[0] == "[" && random.bool() {
                continue;
            }
            names.extend(token);
            match item {
                [_, inner @ .., _] => expand(inner, repeats, random, names),
                _ => names.extend(item),
            }
        }
        let reading = start..names.len();
        (0..copies).for_each(|_| names.extend_from_within(reading.clone()));
    }
}

/// Single words, and outermost brackets with all that they enclose.
fn items_of<'a, 'b>(synopsis: &'b [&'a str]) -> Vec<&'b [&'a str]> {
    let mut depth = 0;
    let ends_item = |word: &&str| {
        depth += i32::from(matches!(*word, "[" | "<")) - i32::from(matches!(*word, "]" | ">"));
        depth == 0
    };
    synopsis.split_inclusive(ends_item).collect()
}

fn is_token(word: &str) -> bool {
    word.starts_with(|letter: char| letter.is_ascii_uppercase())
}
