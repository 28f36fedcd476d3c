//! Expands the rules of `commands.txt`, which also explains their notation.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use crate::reference::Reference;
use crate::servers::{Result, Trouble};

const TEXT: &str = include_str!("commands.txt");

/// A command's words.
pub(crate) type Line = Vec<String>;

/// Sizes of collections: tiny, around the limits of Redis' small encodings, and far beyond them.
const SIZES: [usize; 10] = [2, 4, 10, 10, 10, 40, 130, 200, 600, 2_000];

/// The prefix that protects a word from random corruption.
const PROTECTED: char = '!';

/// A line of `commands.txt`.
struct Row {
    /// The labels of the servers that have it. `None`: all do.
    servers: Option<&'static str>,
    name: &'static str,
    alternatives: &'static str,
}

pub(crate) struct Rules {
    alternatives: BTreeMap<&'static str, Vec<&'static str>>,
    rng: Rng,
    /// The size of this round's collections.
    size: usize,
}

impl Rules {
    pub(crate) fn new(seed: u64, reference: Reference) -> Self {
        let mut alternatives: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in rows().filter(|row| row.is_for(reference)) {
            alternatives.entry(row.name).or_default().extend(row.alternatives.split(" | "));
        }
        Self { alternatives, rng: Rng::with_seed(seed), size: 0 }
    }

    /// Takes all commands from the rules with these names, if any are given.
    pub(crate) fn only(mut self, families: &[String]) -> Result<Self> {
        let mut commands = Vec::new();
        for name in families {
            let family = self.alternatives.get(name.as_str());
            commands.extend(family.ok_or_else(|| Trouble::NoFamily(name.clone()))?);
        }
        if !commands.is_empty() {
            self.alternatives.insert("command", commands);
        }
        Ok(self)
    }

    /// Chooses a size, and returns the commands that replace all keys by collections of it.
    pub(super) fn fill(&mut self) -> Vec<Line> {
        self.size = SIZES[self.rng.usize(..SIZES.len())];
        let mut lines = self.lines(&format!("DEL {}", Vec::from_iter(keys()).join(" ")));
        lines.extend(self.lines(&self.alternatives["constants"].join(" ; ")));
        for rule in self.alternatives["fill"].clone() {
            let (_, last) = rule.rsplit_once(' ').expect("it has arguments");
            lines.extend(self.lines(&format!("{rule}{}", format!(" {last}").repeat(self.size))));
        }
        lines
    }

    /// One command, which is sometimes malformed, or a transaction.
    pub(super) fn command(&mut self) -> Vec<Line> {
        let mut line = Vec::new();
        self.expand("<command>", &mut line);
        // A changed word could make these wait for ever, or stop at a cursor.
        if !line.iter().any(|word| word == ";")
            && !line[0].starts_with('B')
            && !line[0].ends_with("SCAN")
        {
            let (at, mistake) = (self.rng.usize(1..line.len()), self.lines("<mistake>").concat());
            let is_key = |at: usize| line[at].starts_with("{t}");
            match self.rng.u8(..30) {
                // A node has Valkey's option, in any place where Redis 8 takes its own.
                _ if line[0] == "HSETEX" && mistake == ["NX"] => {}
                0 => _ = line.pop(),
                1 if !is_key(line.len() - 1) => line.extend(mistake),
                2 | 3 if !is_key(at) && !line[at].starts_with(PROTECTED) => {
                    line[at] = mistake.concat();
                }
                _ => {}
            }
        }
        commands(&line)
    }

    /// The commands that read every key, whatever its type.
    pub(super) fn contents(&mut self) -> Vec<Line> {
        let rule = self.alternatives["contents"].join(" ; ");
        keys().iter().flat_map(|key| self.lines(&rule.replace("KEY", key))).collect()
    }

    pub(crate) fn lines(&mut self, rule: &str) -> Vec<Line> {
        let mut words = Vec::new();
        self.expand(rule, &mut words);
        commands(&words)
    }

    fn expand(&mut self, rule: &str, words: &mut Line) {
        for word in rule.split(' ') {
            let Some((name, times)) = word.strip_prefix('<').and_then(|it| it.split_once('>'))
            else {
                words.push(self.literal(word));
                continue;
            };
            let times = match times {
                "?" => 0..=1,
                "*" => 0..=3,
                "+" => 1..=3,
                _ => 1..=1,
            };
            for _ in 0..self.rng.u8(times) {
                let chosen = *self.rng.choice(&self.alternatives[name]).expect("there is one");
                self.expand(chosen, words);
            }
        }
    }

    fn literal(&mut self, word: &str) -> String {
        let mut text = String::new();
        for letter in word.trim_matches('"').chars() {
            match letter {
                '#' => text.push_str(&self.rng.usize(..=self.size).to_string()),
                '%' => text.push(self.rng.digit(10)),
                _ => text.push(letter),
            }
        }
        text
    }
}

impl Row {
    fn is_for(&self, reference: Reference) -> bool {
        self.servers.is_none_or(|labels| labels.split(' ').any(|it| it == reference.label()))
    }
}

/// Whether some alternative has this command, or this `command|subcommand`.
pub(crate) fn covers(name: &str) -> bool {
    let start = format!("{} ", name.to_uppercase().replace('|', " "));
    let mut commands = rows().flat_map(|row| row.alternatives.split(['|', ';']));
    commands.any(|command| format!("{} ", command.trim()).starts_with(&start))
}

/// The commands in an expanded rule, as they are sent.
fn commands(words: &[String]) -> Vec<Line> {
    let plain = |word: &String| word.trim_start_matches(PROTECTED).to_owned();
    words.split(|word| word == ";").map(|line| line.iter().map(plain).collect()).collect()
}

fn rows() -> impl Iterator<Item = Row> {
    TEXT.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (head, alternatives) = line.split_once(" = ")?;
        let labelled = head.strip_prefix('[').and_then(|it| it.split_once("] "));
        let (servers, name) = labelled.map_or((None, head), |(labels, name)| (Some(labels), name));
        Some(Row { servers, name, alternatives })
    })
}

fn keys() -> BTreeSet<&'static str> {
    TEXT.split_whitespace()
        .filter(|word| word.starts_with("{t}") && !word.contains(['*', '%']))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row with a misspelt label would silently be compared with nothing.
    #[test]
    fn every_label_names_a_server() {
        for label in rows().filter_map(|row| row.servers).flat_map(|it| it.split(' ')) {
            assert!(Reference::ALL.iter().any(|it| it.label() == label), "{label}");
        }
    }

    #[test]
    fn a_server_gets_only_its_own_rows() {
        let gets_hgetdel = |reference| {
            let mut rules = Rules::new(1, reference).only(&["hash".to_owned()]).unwrap();
            (0..2_000).flat_map(|_| rules.command()).any(|line| line[0] == "HGETDEL")
        };
        assert!(gets_hgetdel(Reference::Redis8) && !gets_hgetdel(Reference::Redis7));
        assert!(Rules::new(1, Reference::Redis8).only(&["nosuch".to_owned()]).is_err());
    }
}
