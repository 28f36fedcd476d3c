//! What is timed for each command of the table.
//!
//! A command on keys is timed in the shortest form of its synopsis, so a new one usually needs nothing here.
//! `forms.txt` has the forms of commands without keys, and of those whose shortest form would do no work.

use sunstar::commands::{Command, Flags};

use super::data::{Fixture, REPEATS, Word};

/// Commands that are timed together, and the data that they work on.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) timed: Vec<Vec<Word>>,
    /// Precedes the timed commands, once for each call.
    pub(super) preparation: Vec<Vec<Word>>,
    pub(super) fixture: Fixture,
}

/// Returns the rows of all commands, in the order of the table.
pub(super) fn all() -> Vec<Row> {
    let lines =
        include_str!("forms.txt").lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
    let written: Vec<Row> = lines.flat_map(Row::parse).collect();
    let rows_of = |command: &'static Command| {
        let own: Vec<Row> =
            written.iter().filter(|it| it.command().id == command.id).cloned().collect();
        let has_form = !own.is_empty() || command.keys.is_empty();
        if has_form || reason_to_leave_out(command).is_some() {
            return own;
        }
        Row::parse(&format!(
            "{} {}",
            command.name.replace('|', " ").to_uppercase(),
            command.synopsis
        ))
    };
    commands().flat_map(rows_of).collect()
}

/// The commands that a client can send: a container is one only if it works without a subcommand.
pub(super) fn commands() -> impl Iterator<Item = &'static Command> {
    Command::all_with_subcommands().filter(|it| !it.is_container() || it.arity_ok(1))
}

pub(super) fn reason_to_leave_out(command: &'static Command) -> Option<&'static str> {
    let found = LEFT_OUT.iter().find(|(names, _)| names.split(' ').any(|it| covers(it, command)));
    found.map(|(_, reason)| *reason)
}

impl Row {
    /// The first timed command, which the row is about.
    pub(super) fn command(&self) -> &'static Command {
        command_of(&self.timed[0])
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &'static Command> {
        self.timed.iter().map(|words| command_of(words))
    }

    /// Whether the row is a single command that a group executes as it is, so that the Rust client can send it.
    pub(super) fn is_keyed(&self) -> bool {
        self.timed.len() == 1 && self.command().id.is_keyed()
    }

    /// Whether a call may use up its whole key, so that calls cannot share a large collection.
    pub(super) fn consumes_keys(&self) -> bool {
        self.command().group == "generic" && self.command().has(Flags::WRITE) && self.is_keyed()
    }

    /// The timed commands, with `...` for their repetitions.
    pub(super) fn name(&self) -> String {
        let show = |words: &Vec<Word>| {
            let mut shown: Vec<&str> =
                words.iter().map(|it| if it.repeat == 0 { &it.text } else { "..." }).collect();
            shown.dedup_by(|a, b| *a == "..." && a == b);
            shown.join(" ").replace('\'', "")
        };
        self.timed.iter().map(show).collect::<Vec<_>>().join("; ")
    }

    /// Returns a row for each fixture of a line of `forms.txt`.
    fn parse(line: &str) -> Vec<Self> {
        let (line, fixtures) = line.split_once(" on ").unwrap_or((line, ""));
        let (timed, preparation) = line.split_once(" after ").unwrap_or((line, ""));
        let parse =
            |text: &str| text.split_terminator(" ; ").map(shortest_form).collect::<Vec<_>>();
        let (timed, preparation) = (parse(timed), parse(preparation));
        let mut fixtures: Vec<_> = fixtures.split_whitespace().map(Fixture::named).collect();
        if fixtures.is_empty() {
            fixtures.push(Fixture::of(command_of(&timed[0])));
        }
        let row =
            |fixture| Self { timed: timed.clone(), preparation: preparation.clone(), fixture };
        fixtures.into_iter().map(row).collect()
    }
}

fn command_of(words: &[Word]) -> &'static Command {
    let name: Vec<_> = words.iter().take(2).map(|it| it.text.as_bytes()).collect();
    Command::from_args(&name).unwrap_or_else(|| panic!("no command of the table: {words:?}"))
}

/// Drops the optional parts of a synopsis, takes the first of all alternatives, and repeats what may be repeated.
fn shortest_form(synopsis: &str) -> Vec<Word> {
    let space = |text: String, bracket| text.replace(bracket, &format!(" {bracket} "));
    let spaced = ['[', ']', '<', '>'].into_iter().fold(synopsis.to_owned(), space);
    shortest_group(&mut spaced.split_whitespace().filter(|it| !it.ends_with(':')))
}

/// Reads up to the bracket that closes the current group.
fn shortest_group<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Vec<Word> {
    let (mut words, mut last_item, mut first_choice_end) = (Vec::new(), 0, usize::MAX);
    while let Some(token) = tokens.next() {
        let start = words.len();
        match token {
            "]" | ">" => break,
            "|" => first_choice_end = first_choice_end.min(start),
            "[" => drop(shortest_group(tokens)),
            "<" => words.extend(shortest_group(tokens)),
            "..." => {
                let item = words[last_item..].to_vec();
                for repeat in 1..REPEATS {
                    words.extend(item.iter().map(|it| Word { repeat, ..it.clone() }));
                }
            }
            text => words.push(Word { text: text.to_owned(), repeat: 0 }),
        }
        last_item = start;
    }
    words.truncate(first_choice_end);
    words
}

/// Whether a name of [`LEFT_OUT`] means `command`.
fn covers(name: &str, command: &'static Command) -> bool {
    name == command.name
        || name.strip_suffix("|*") == Some(command.container().name)
        || command.is_subcommand() && name.strip_prefix("*|") == Some(command.short_name())
}

/// The commands that are not timed, and why.
const LEFT_OUT: &[(&str, &str)] = &[
    ("delex digest feed|* increx once session|* xackdel xdelex xnack", "Valkey lacks it"),
    ("asking cluster|* readonly readwrite", "Valkey has it only in cluster mode"),
    ("sentinel|*", "only a Sentinel has it"),
    ("acl|load acl|save config|rewrite", "Valkey needs a file of settings for it"),
    ("object|freq", "Valkey has it only under an LFU policy"),
    ("bgrewriteaof bgsave save", "it does nothing in Sunstar"),
    ("client|kill monitor quit replconf sync", "it ends a connection, or its ordinary use"),
    ("client|unblock function|kill script|kill", "it needs a client that is stuck"),
    ("latency|graph", "it needs a recorded stall"),
    ("script|debug", "Valkey refuses it in a pipeline"),
    ("memory|malloc-stats memory|purge pfdebug pfselftest", "it is about each server's internals"),
    ("*|help latency|doctor lolwut memory|doctor", "it returns prose, which differs"),
];

#[cfg(test)]
mod tests {
    use super::super::data::{Calls, Size};
    use super::*;

    #[test]
    fn every_command_is_either_timed_or_left_out() {
        let timed: Vec<_> = all().iter().flat_map(Row::commands).map(|it| it.id).collect();
        for command in commands() {
            assert_ne!(
                timed.contains(&command.id),
                reason_to_leave_out(command).is_some(),
                "{command:?} needs either a line in forms.txt or a reason in LEFT_OUT"
            );
        }
        for name in LEFT_OUT.iter().flat_map(|(names, _)| names.split(' ')) {
            assert!(commands().any(|it| covers(name, it)), "the table has no {name}");
        }
    }

    #[test]
    fn every_row_has_values_for_its_words_and_fits_its_arity() {
        for row in all() {
            let mut calls = Calls::new(row.fixture, Size::Small, row.consumes_keys(), false);
            for words in row.timed.iter().chain(&row.preparation) {
                let arguments = calls.fill(words, 0);
                assert!(command_of(words).arity_ok(arguments.len()), "{}", row.name());
            }
        }
    }

    #[test]
    fn the_shortest_form_has_no_options_and_the_first_alternatives() {
        let row = Row::parse("ZADD key [a: NX | [XX]] ... <b: GT | LT> <c: score member> ... CH")
            .remove(0);
        assert_eq!(row.name(), "ZADD key GT score member ... CH");
        assert_eq!(row.timed[0].len(), 4 + 2 * REPEATS);
    }
}
