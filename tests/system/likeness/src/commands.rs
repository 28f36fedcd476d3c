//! Compares the `COMMAND` metadata of all common commands, and key extraction from malformed ones.

use fastrand::Rng;

use crate::burst::Pair;
use crate::collections::Rules;
use crate::connection::{Line, words};
use crate::grammar::Grammar;
use crate::reference::Reference;
use crate::report::Report;
use crate::servers::Result;

/// Words that shift key positions: options, and counts that are valid, invalid, or valid only to C's `atoi`.
const MISTAKES: &[&str] = &[
    "STORE",
    "storedist",
    "STREAMS",
    "LIMIT",
    "BY",
    "GET",
    "OVERFLOW",
    "0",
    "1",
    "2",
    "3",
    "-1",
    "01",
    "+2",
    " 1",
    "1.5",
    "4294967297",
    "9223372036854775808",
    "x",
    "",
];

pub(crate) fn compare(pair: &mut Pair, seed: u64, count: usize, report: &mut Report) -> Result<()> {
    let common = &pair.catalogue.ours & &pair.catalogue.theirs;
    let (mut rng, mut rules, mut grammar) =
        (Rng::with_seed(seed), Rules::new(seed, Reference::Redis7), Grammar::new(seed, &[]));
    for protocol in [2, 3] {
        let mut lines = vec![words(&format!("HELLO {protocol}"))];
        lines
            .extend(["COMMAND", "COMMAND COUNT", "COMMAND LIST", "COMMAND INFO nosuch"].map(words));
        lines.extend(common.iter().map(|name| words(&format!("COMMAND INFO {name}"))));
        for _ in 0..count / 2 {
            let command = match rng.u8(..4) {
                0 => grammar.line(),
                kind => {
                    let rule = if kind == 1 { "<keyed>" } else { "<movable>" };
                    rules.lines(rule).concat().into_iter().map(Vec::from).collect()
                }
            };
            let question = if rng.bool() { "COMMAND GETKEYS" } else { "COMMAND GETKEYSANDFLAGS" };
            lines.push([words(question), damaged(command, &mut rng)].concat());
        }
        // Each command is compared separately, so that one difference hides no other.
        for line in lines {
            pair.compare(&[line], report)?;
        }
    }
    println!("{} descriptions of commands compared, and the keys of {count}", common.len());
    Ok(())
}

/// Returns the command with up to three words removed, added or replaced.
fn damaged(mut command: Line, rng: &mut Rng) -> Line {
    for _ in 0..rng.u8(..4) {
        let (at, word) = (rng.usize(1..=command.len()), MISTAKES[rng.usize(..MISTAKES.len())]);
        match rng.u8(..3) {
            0 if at < command.len() => _ = command.remove(at),
            1 if at < command.len() => command[at] = word.into(),
            _ => command.insert(at, word.into()),
        }
    }
    command
}
