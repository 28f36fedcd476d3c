//! Hashes, lists, sets, sorted sets, geo and `HyperLogLog` beside Redis.
//!
//! A round fills the same keys on both servers, sends random commands, and reads everything back. Rounds alternate
//! between RESP2 and RESP3.

mod judge;
mod rules;

use std::collections::BTreeMap;

use judge::Parts;
pub(crate) use rules::covers;
use rules::{Line, Rules};

use crate::Difference;
use crate::connection::Connection;
use crate::servers::{Servers, Trouble};

/// Random commands of one round.
const ROUND: usize = 300;

/// Bytes shown of a command or a reply.
const SHOWN_MAX: usize = 240;

const CATEGORIES: [&str; 6] = ["hash", "list", "set", "sortedset", "geo", "hyperloglog"];

struct Comparison<'a> {
    node: Connection,
    redis: Connection,
    differences: &'a mut BTreeMap<String, Difference>,
}

/// Compares the descriptions of all commands on collections, and the replies to `count` random ones.
pub(crate) fn compare(
    servers: &Servers,
    seed: u64,
    count: usize,
    differences: &mut BTreeMap<String, Difference>,
) -> Result<(), Trouble> {
    let mut both = Comparison { node: servers.node()?, redis: servers.redis()?, differences };
    let mut rules = Rules::new(seed);
    // Redis notices timeouts only so often.
    ask(&mut both.redis, &rules.lines("CONFIG SET hz 500"))?;
    both.run(&rules.lines("FLUSHALL"))?;
    for category in CATEGORIES {
        let listing = rules.lines(&format!("ACL CAT {category}"));
        let listed = ask(&mut both.redis, &listing)?;
        both.run(&listing)?;
        for name in Parts::of(&listed[0]).values {
            both.run(&rules.lines(&format!("COMMAND INFO {}", name.escape_ascii())))?;
        }
    }
    let mut agreed = 0;
    for round in 0..count.div_ceil(ROUND) {
        let hello = rules.lines(&format!("HELLO {}", 2 + round % 2));
        ask(&mut both.node, &hello)?;
        ask(&mut both.redis, &hello)?;
        both.run(&rules.fill())?;
        let commands: Vec<_> = (0..ROUND).flat_map(|_| rules.command()).collect();
        let reached = both.run(&commands)?;
        if reached == commands.len() {
            both.run(&rules.contents())?;
        }
        agreed += reached;
    }
    println!("{agreed} random commands on collections agree");
    Ok(())
}

impl Comparison<'_> {
    /// Returns how many lines agree before the first difference, after which the keys may differ too.
    fn run(&mut self, lines: &[Line]) -> Result<usize, Trouble> {
        let answers = ask(&mut self.node, lines)?;
        // A malformed command can make a key of any word. A single Redis accepts keys that no cluster does.
        let is_refused = |line: &Line, ours: &[u8]| {
            ours.starts_with(b"-CROSSSLOT") && line.iter().any(|word| word.ends_with("STORE"))
        };
        let asked: Vec<_> =
            (lines.iter().zip(&answers))
                .map(|(line, ours)| {
                    if is_refused(line, ours) { Vec::new() } else { judge::counterpart(line, ours) }
                })
                .collect();
        let mut replies = ask(&mut self.redis, &asked.concat())?.into_iter();
        for (at, (line, ours)) in lines.iter().zip(&answers).enumerate() {
            let replies: Vec<_> = replies.by_ref().take(asked[at].len()).collect();
            if let Some(theirs) = replies.last()
                && !judge::agree(line, ours, &replies)
            {
                let first = describe(&lines[..=at], ours, theirs);
                let kind = if line[0] == "COMMAND" { line[..3].join(" ") } else { line[0].clone() };
                self.differences.entry(kind).or_insert(Difference { count: 0, first }).count += 1;
                return Ok(at);
            }
        }
        Ok(lines.len())
    }
}

fn ask(connection: &mut Connection, lines: &[Line]) -> Result<Vec<Vec<u8>>, Trouble> {
    let bytes = |line: &Line| line.iter().map(|word| word.as_bytes().to_vec()).collect();
    connection.ask(&lines.iter().map(bytes).collect::<Vec<_>>())
}

/// The last line, with the rest of its transaction, and both replies from just before their first difference.
fn describe(lines: &[Line], ours: &[u8], theirs: &[u8]) -> String {
    let shown = |bytes: &[u8]| bytes[..bytes.len().min(SHOWN_MAX)].escape_ascii().to_string();
    let count = if lines[lines.len() - 1][0] == "EXEC" { 7 } else { 1 };
    let last: Vec<_> = lines[lines.len().saturating_sub(count)..]
        .iter()
        .map(|it| shown(it.join(" ").as_bytes()))
        .collect();
    let from = ours
        .iter()
        .zip(theirs)
        .take_while(|(one, other)| one == other)
        .count()
        .saturating_sub(SHOWN_MAX / 4);
    format!(
        "  {}\n  sunstar: {}\n  redis:   {}",
        last.join(" | "),
        shown(&ours[from..]),
        shown(&theirs[from..])
    )
}
