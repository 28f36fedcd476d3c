//! Compares commands on keys of every type with Redis or Valkey.
//!
//! A round fills the same keys on both servers, sends random commands, and reads everything back. Rounds alternate
//! between RESP2 and RESP3.

mod judge;
mod rules;
mod streams;

use rules::Line;
pub(crate) use rules::{Rules, covers};

use crate::connection::Connection;
use crate::exceptions::Verdict;
use crate::report::Report;
use crate::servers::{Result, Servers};

/// Random commands of one round.
const ROUND: usize = 300;

/// Bytes shown of a command or a reply.
const SHOWN_MAX: usize = 240;

struct Comparison<'a> {
    node: Connection,
    redis: Connection,
    report: &'a mut Report,
}

/// Compares the replies to `count` random commands.
pub(crate) fn compare(
    servers: &Servers,
    mut rules: Rules,
    count: usize,
    report: &mut Report,
) -> Result<()> {
    let mut both = Comparison { node: servers.node()?, redis: servers.redis()?, report };
    // Redis notices timeouts only so often.
    ask(&mut both.redis, &rules.lines("CONFIG SET hz 500"))?;
    both.run(&rules.lines("FLUSHALL"))?;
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
    fn run(&mut self, lines: &[Line]) -> Result<usize> {
        let answers = ask(&mut self.node, lines)?;
        let asked: Vec<_> =
            lines.iter().zip(&answers).map(|(line, ours)| judge::counterpart(line, ours)).collect();
        let mut replies = ask(&mut self.redis, &asked.concat())?.into_iter();
        for (at, (line, ours)) in lines.iter().zip(&answers).enumerate() {
            let replies: Vec<_> = replies.by_ref().take(asked[at].len()).collect();
            match judge::judge(line, ours, &replies) {
                Verdict::Same => {}
                Verdict::Excused(exception) => self.report.add_exception(exception),
                Verdict::Different => {
                    let first = describe(&lines[..=at], ours, &replies[replies.len() - 1]);
                    self.report.add_difference(line[0].clone(), first);
                    return Ok(at);
                }
            }
        }
        Ok(lines.len())
    }
}

fn ask(connection: &mut Connection, lines: &[Line]) -> Result<Vec<Vec<u8>>> {
    let bytes = |line: &Line| line.iter().map(|word| word.as_bytes().to_vec()).collect();
    Ok(connection.ask(&lines.iter().map(bytes).collect::<Vec<_>>())?)
}

/// The last line, with the rest of its transaction, and both replies from just before their first difference.
fn describe(lines: &[Line], ours: &[u8], theirs: &[u8]) -> String {
    let shown = |bytes: &[u8]| bytes[..bytes.len().min(SHOWN_MAX)].escape_ascii().to_string();
    let count = if lines[lines.len() - 1][0] == "EXEC" { 7 } else { 1 };
    let last: Vec<_> = lines[lines.len().saturating_sub(count)..]
        .iter()
        .map(|it| shown(it.join(" ").as_bytes()))
        .collect();
    let common = ours.iter().zip(theirs).take_while(|(one, other)| one == other).count();
    let from = common.saturating_sub(SHOWN_MAX / 4);
    format!(
        "  {}\n  sunstar: {}\n  redis:   {}",
        last.join(" | "),
        shown(&ours[from..]),
        shown(&theirs[from..])
    )
}
