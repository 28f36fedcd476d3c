//! Expands the rules of `commands.txt`, which also explains their notation.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

const TEXT: &str = include_str!("commands.txt");

/// A command's words.
pub(crate) type Line = Vec<String>;

/// Sizes of collections: tiny, around the limits of Redis' small encodings, and far beyond them.
const SIZES: [usize; 10] = [2, 4, 10, 10, 10, 40, 130, 200, 600, 2_000];

pub(crate) struct Rules {
    alternatives: BTreeMap<&'static str, Vec<&'static str>>,
    rng: Rng,
    /// Of this round's collections.
    size: usize,
}

impl Rules {
    pub(crate) fn new(seed: u64) -> Self {
        let mut alternatives: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, rule) in rules() {
            alternatives.entry(name).or_default().extend(rule.split(" | "));
        }
        Self { alternatives, rng: Rng::with_seed(seed), size: 0 }
    }

    /// Chooses a size, and returns the commands that replace all keys by collections of it.
    pub(super) fn fill(&mut self) -> Vec<Line> {
        self.size = SIZES[self.rng.usize(..SIZES.len())];
        let mut lines =
            self.lines(&format!("DEL {} ; <constants>", Vec::from_iter(keys()).join(" ")));
        for rule in self.alternatives["fill"].clone() {
            let (_, last) = rule.rsplit_once(' ').expect("it has arguments");
            lines.extend(self.lines(&format!("{rule}{}", format!(" {last}").repeat(self.size))));
        }
        lines
    }

    /// One command, which is sometimes malformed, or a transaction.
    pub(super) fn command(&mut self) -> Vec<Line> {
        let mut lines = self.lines("<command>");
        // A changed word could make these wait for ever, or stop at a cursor.
        if let [line] = &mut lines[..]
            && !line[0].starts_with('B')
            && !line[0].ends_with("SCAN")
        {
            let (at, mistake) = (self.rng.usize(1..line.len()), self.lines("<mistake>").concat());
            let is_key = |at: usize| line[at].starts_with("{t}");
            match self.rng.u8(..30) {
                0 => _ = line.pop(),
                1 if !is_key(line.len() - 1) => line.extend(mistake),
                2 | 3 if !is_key(at) => line[at] = mistake.concat(),
                _ => {}
            }
        }
        lines
    }

    /// The commands that read every key, whatever its type.
    pub(super) fn contents(&mut self) -> Vec<Line> {
        let rule = self.alternatives["contents"][0];
        keys().iter().flat_map(|key| self.lines(&rule.replace("KEY", key))).collect()
    }

    pub(crate) fn lines(&mut self, rule: &str) -> Vec<Line> {
        let mut words = Vec::new();
        self.expand(rule, &mut words);
        words.split(|word| word == ";").map(<[_]>::to_vec).collect()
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

/// Whether some alternative begins with this command.
pub(crate) fn covers(name: &str) -> bool {
    let mut firsts =
        rules().flat_map(|(_, rule)| rule.split(" | ")).filter_map(|it| it.split(' ').next());
    firsts.any(|first| first.eq_ignore_ascii_case(name))
}

fn rules() -> impl Iterator<Item = (&'static str, &'static str)> {
    TEXT.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = "))
}

fn keys() -> BTreeSet<&'static str> {
    TEXT.split_whitespace()
        .filter(|word| word.starts_with("{t}") && !word.contains(['*', '%']))
        .collect()
}
