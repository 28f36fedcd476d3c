//! Sends a pipeline to the node and then to Redis, and compares the replies command by command.
//!
//! Some replies cannot be judged by Redis' reply alone: `TTL` hides the milliseconds, and `DBSIZE` counts keys that are
//! due. Redis therefore also gets [`Probe`]s. The commands of a transaction are judged by their parts of `EXEC`'s reply.

use std::time::Instant;

use crate::connection::{Connection, Line, text_of};
use crate::exceptions::{self, Case, Catalogue, Probe, Verdict};
use crate::reply;
use crate::report::Report;
use crate::servers::{Result, Servers};

/// Runs a command in another database than the connection's.
const IN_DATABASE: &str = "redis.call('select', ARGV[1]) return redis.call(unpack(ARGV, 2))";

/// Bytes shown of a reply.
const SHOWN_MAX: usize = 2_000;

/// A connection to each server.
pub(crate) struct Pair {
    pub(crate) node: Connection,
    pub(crate) redis: Connection,
    pub(crate) catalogue: Catalogue,
}

/// The outcome of one command on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome<'a> {
    /// The command's reply, which may be just `QUEUED`.
    Alone(&'a [u8]),
    /// The command ran in the transaction between these positions.
    Within { reply: &'a [u8], multi: usize, exec: usize },
    /// The command is an `EXEC` with one reply per queued command.
    Executed(&'a [u8]),
}

/// A command for Redis.
struct Request {
    line: Line,
    /// The pipeline position of this command, or of the command that it probes.
    of: usize,
    is_probe: bool,
}

impl Pair {
    pub(crate) fn connect(servers: &Servers) -> Result<Self> {
        let (mut node, mut redis) = (servers.node()?, servers.redis()?);
        let catalogue = Catalogue { ours: node.names()?, theirs: redis.names()? };
        Ok(Self { node, redis, catalogue })
    }

    /// Returns how many commands were judged: none is once the servers may hold different data.
    pub(crate) fn compare(&mut self, lines: &[Line], report: &mut Report) -> Result<usize> {
        #[expect(clippy::disallowed_methods, reason = "lifetimes may differ by this time")]
        let began = Instant::now();
        let ours = self.node.ask(lines)?;
        let requests = requests(lines, &outcomes(lines, &ours));
        let asked: Vec<_> = requests.iter().map(|request| request.line.clone()).collect();
        let theirs = self.redis.ask(&asked)?;
        let elapsed_ms = began.elapsed().as_millis().try_into().expect("within the timeouts");
        let burst = Burst { lines, ours, requests, theirs, elapsed_ms };
        Ok(burst.judge(&self.catalogue, report))
    }
}

struct Burst<'a> {
    lines: &'a [Line],
    ours: Vec<Vec<u8>>,
    requests: Vec<Request>,
    /// The replies to `requests`.
    theirs: Vec<Vec<u8>>,
    elapsed_ms: i64,
}

impl Burst<'_> {
    fn judge(&self, catalogue: &Catalogue, report: &mut Report) -> usize {
        let asked: Vec<_> = self.requests.iter().map(|request| request.line.clone()).collect();
        let (node, redis) = (outcomes(self.lines, &self.ours), outcomes(&asked, &self.theirs));
        for (at, line) in self.lines.iter().enumerate() {
            let own = (0..asked.len()).filter(|&it| self.requests[it].of == at);
            let (probes, own): (Vec<_>, Vec<_>) = own.partition(|&it| self.requests[it].is_probe);
            let (ours, theirs, is_queued) = match (node[at], redis[own[0]]) {
                (Outcome::Executed(_), Outcome::Executed(_)) => continue,
                (Outcome::Within { reply: ours, .. }, Outcome::Within { reply: theirs, .. }) => {
                    (ours, theirs, true)
                }
                _ => (&self.ours[at][..], &self.theirs[own[0]][..], false),
            };
            let case = Case {
                line,
                ours,
                theirs,
                probes: probes.iter().map(|&it| redis[it].reply()).collect(),
                is_queued,
                earlier: &self.lines[..at],
                elapsed_ms: self.elapsed_ms,
                catalogue,
            };
            match exceptions::judge(&case) {
                Verdict::Same => {}
                Verdict::Excused(exception) => {
                    report.add_exception(exception);
                    if exception.changes_data() {
                        return at + 1;
                    }
                }
                Verdict::Different => {
                    let kind = String::from_utf8_lossy(&line[0]).to_uppercase();
                    report.add_difference(kind, describe(&case));
                    return at + 1;
                }
            }
        }
        self.lines.len()
    }
}

impl<'a> Outcome<'a> {
    const fn reply(self) -> &'a [u8] {
        let (Self::Alone(reply) | Self::Within { reply, .. } | Self::Executed(reply)) = self;
        reply
    }
}

fn outcomes<'a>(lines: &[Line], replies: &'a [Vec<u8>]) -> Vec<Outcome<'a>> {
    let mut outcomes: Vec<_> = replies.iter().map(|reply| Outcome::Alone(reply)).collect();
    let (mut multi, mut queued) = (0, Vec::new());
    for (at, (line, reply)) in lines.iter().zip(replies).enumerate() {
        if reply == b"+QUEUED\r\n" {
            queued.push(at);
        } else if line[0].eq_ignore_ascii_case(b"multi") && reply == b"+OK\r\n" {
            (multi, queued) = (at, Vec::new());
        } else if line[0].eq_ignore_ascii_case(b"exec")
            && reply::head(reply) == format!("*{}", queued.len()).as_bytes()
        {
            for (&position, reply) in queued.iter().zip(reply::elements(reply)) {
                outcomes[position] = Outcome::Within { reply, multi, exec: at };
            }
            outcomes[at] = Outcome::Executed(reply);
        }
    }
    outcomes
}

/// The commands with their probes. The node's replies say where transactions are, and which database is selected.
fn requests(lines: &[Line], ours: &[Outcome<'_>]) -> Vec<Request> {
    // Each with the position of the command that it precedes.
    let mut probes = Vec::new();
    let mut database = b"0".to_vec();
    for (at, (line, outcome)) in lines.iter().zip(ours).enumerate() {
        if line[0].eq_ignore_ascii_case(b"select") && outcome.reply() == b"+OK\r\n" {
            database.clone_from(&line[1]);
        }
        match exceptions::probe(line) {
            None => {}
            Some(Probe::JustBefore(probe)) => probes.push((at, at, probe)),
            Some(Probe::OutsideTransaction(probe)) => {
                let script =
                    vec![b"EVAL".into(), IN_DATABASE.into(), b"0".into(), database.clone()];
                let places = match *outcome {
                    Outcome::Within { multi, exec, .. } => vec![multi, exec + 1],
                    _ => vec![at],
                };
                let probe = [script, probe].concat();
                probes.extend(places.into_iter().map(|place| (place, at, probe.clone())));
            }
        }
    }
    let probes =
        probes.into_iter().map(|(place, of, line)| (place, Request { line, of, is_probe: true }));
    let own = lines.iter().cloned().enumerate();
    let own = own.map(|(of, line)| (of, Request { line, of, is_probe: false }));
    let mut requests: Vec<_> = probes.chain(own).collect();
    requests.sort_by_key(|&(place, _)| place);
    requests.into_iter().map(|(_, request)| request).collect()
}

fn describe(case: &Case<'_>) -> String {
    let shown = |reply: &[u8]| reply[..reply.len().min(SHOWN_MAX)].escape_ascii().to_string();
    let earlier: Vec<_> = case.earlier.iter().map(|line| text_of(line)).collect();
    let probes: Vec<_> = case.probes.iter().map(|reply| shown(reply)).collect();
    format!(
        "  after {}\n  {}\n  sunstar: {}\n  redis:   {}\n  probes:  {}; {} ms for all",
        earlier.join(" | "),
        text_of(case.line),
        shown(case.ours),
        shown(case.theirs),
        probes.join(" | "),
        case.elapsed_ms
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::words;

    /// Whether a burst passes. `theirs` includes the replies to the probes.
    fn passes(lines: &str, ours: &str, theirs: &str) -> bool {
        let lines: Vec<_> = lines.split("; ").map(words).collect();
        let [ours, theirs] =
            [ours, theirs].map(|it| it.split("; ").map(reply::of).collect::<Vec<_>>());
        let requests = requests(&lines, &outcomes(&lines, &ours));
        assert_eq!(requests.len(), theirs.len());
        let mut report = Report::default();
        let burst = Burst { lines: &lines, ours, requests, theirs, elapsed_ms: 20 };
        burst.judge(&Catalogue::default(), &mut report);
        report.is_clean()
    }

    #[test]
    fn an_exception_in_a_transaction_excuses_its_own_command_only() {
        let lines = "MULTI; PTTL k; INCR n; EXEC";
        let theirs = "+OK; +QUEUED; +QUEUED; +QUEUED; *3 :5000 :5000 :1";
        let passes = |exec| passes(lines, &format!("+OK; +QUEUED; +QUEUED; {exec}"), theirs);
        assert!(passes("*2 :4990 :1"));
        for planted in ["*2 :4990 :2", "*2 :4000 :1", "*1 :4990", "*-1", "-EXECABORT"] {
            assert!(!passes(planted), "{planted}");
        }
    }

    #[test]
    fn a_count_in_a_transaction_is_that_of_its_place() {
        let lines = "MULTI; MSET a 1 b 1; DBSIZE; MSET c 1 d 1; EXEC";
        let queued = "+OK; +QUEUED; +QUEUED; +QUEUED";
        let theirs = format!("*0; {queued}; *3 +OK :2 +OK; *4 a b c d");
        for (count, is_right) in [(1, false), (2, true), (3, false), (4, false)] {
            let ours = format!("{queued}; *3 +OK :{count} +OK");
            assert_eq!(passes(lines, &ours, &theirs), is_right, "{count}");
        }
    }
}
