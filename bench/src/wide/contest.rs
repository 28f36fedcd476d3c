//! Times one row on Sunstar and on Valkey, in turns, and checks that it did its work on both.

use std::net::SocketAddr;
use std::time::Duration;

use sunstar::client::ClientTls;
use sunstar::commands::{CommandTip, Flags};
use sunstar_testbed::resp::Reply;

use super::client::{Native, Resp, failed};
use super::data::{Arguments, Calls, Size, Word, split};
use super::rows::Row;
use crate::cpu;
use crate::error::BenchError;
use crate::figures::to_f64;
use crate::redis::server::number_in;

pub(super) struct Server {
    pub(super) name: &'static str,
    pub(super) pid: u32,
    pub(super) address: SocketAddr,
    /// Sends the timed commands in place of a connection to `address`.
    pub(super) native: Option<Native>,
}

pub(super) struct Contest {
    /// Sunstar, then Valkey.
    pub(super) servers: [Server; 2],
    pub(super) tls: Option<ClientTls>,
    pub(super) rounds: usize,
}

/// One server's calls of one round.
struct Turn {
    server_cpu: Duration,
    client_cpu: Duration,
    replies: Vec<Reply>,
    /// The changes to the data that Valkey counted.
    changes: Option<u64>,
}

impl Contest {
    /// Returns the calls of the last round, and each server's CPU µs for one call. The quickest round counts, so that
    /// snapshots and the zeroing of log segments do not.
    ///
    /// # Errors
    /// If a command fails, or does no work.
    pub(super) fn measure(
        &mut self,
        row: &Row,
        size: Size,
    ) -> Result<(usize, [f64; 2]), BenchError> {
        let count_max = self.calls(row, size).count_max();
        let (mut count, mut least) = (CALLS_MIN, [f64::INFINITY; 2]);
        let mut turns = self.round(row, size, count)?;
        for _ in 0..self.rounds {
            // Each round corrects the estimate, because the first is mostly the fixed cost of a pipeline.
            count = affordable_calls(count, &turns).clamp(CALLS_MIN, count_max);
            turns = self.round(row, size, count)?;
            check_work(row, count, &turns)?;
            for (least, turn) in least.iter_mut().zip(&turns) {
                *least = least.min(turn.server_cpu.as_secs_f64() * 1e6 / to_f64(count as u64));
            }
        }
        Ok((count, least))
    }

    fn round(&mut self, row: &Row, size: Size, count: usize) -> Result<[Turn; 2], BenchError> {
        let mut calls = self.calls(row, size);
        let preparation = fill(&mut calls, &row.preparation, count);
        // This names the keys. The values come later, because a server's replies are among them.
        fill(&mut calls, &row.timed, count);
        let setup = [vec![split("FLUSHALL SYNC")], calls.creation(), preparation].concat();
        let [ours, theirs] = [0, VALKEY].map(|side| {
            let turn = self.turn(side, &setup, |reply| {
                calls.reply = reply;
                fill(&mut calls, &row.timed, count)
            });
            turn.map_err(|error| failed(format!("{}: {error}", self.servers[side].name)))
        });
        Ok([ours?, theirs?])
    }

    /// `timed` is given the last reply to `setup`.
    fn turn(
        &mut self,
        side: usize,
        setup: &[Arguments],
        timed: impl FnOnce(Vec<u8>) -> Vec<Arguments>,
    ) -> Result<Turn, BenchError> {
        let server = &mut self.servers[side];
        // A new connection has no database, protocol or unread replies left from another row.
        let mut resp = Resp::connect(server.address, self.tls.as_ref())?;
        let timed = timed(match resp.send_in(setup, SETUP_PIPELINE)?.pop() {
            Some(Reply::Bulk(bytes)) => bytes,
            _ => Vec::new(),
        });
        let changes_before = (side == VALKEY).then(|| changes(&mut resp)).transpose()?;
        let (server_before, client_before) = (settled_cpu(server.pid)?, cpu::own());
        let replies = match &mut server.native {
            Some(native) => native.send(&timed)?,
            None => resp.send(&timed)?,
        };
        let client_cpu = cpu::own().saturating_sub(client_before);
        let server_cpu = settled_cpu(server.pid)?.saturating_sub(server_before);
        let changes =
            changes_before.map(|before| changes(&mut resp).map(|it| it.saturating_sub(before)));
        Ok(Turn { server_cpu, client_cpu, replies, changes: changes.transpose()? })
    }

    fn calls(&self, row: &Row, size: Size) -> Calls {
        Calls::new(row.fixture, size, row.consumes_keys(), self.servers[0].native.is_some())
    }
}

fn fill(calls: &mut Calls, forms: &[Vec<Word>], count: usize) -> Vec<Arguments> {
    let all = (0..count).flat_map(|call| forms.iter().map(move |words| (words, call)));
    all.map(|(words, call)| calls.fill(words, call)).collect()
}

/// How many calls fit into [`TURN_CPU`], given the `turns` that `count` calls took.
fn affordable_calls(count: usize, turns: &[Turn; 2]) -> usize {
    let slowest =
        turns.iter().map(|it| (it.server_cpu + it.client_cpu).as_micros()).fold(1, u128::max);
    usize::try_from(count as u128 * TURN_CPU.as_micros() / slowest).unwrap_or(usize::MAX)
}

/// A command on keys must find something, give both servers' replies the same extent, and change data if it writes.
fn check_work(row: &Row, count: usize, [ours, theirs]: &[Turn; 2]) -> Result<(), BenchError> {
    if !row.is_keyed() {
        return Ok(());
    }
    // Not every new element changes a HyperLogLog.
    if row.command().has(Flags::WRITE) && theirs.changes < Some(count as u64 / 2) {
        return Err(failed("the calls changed no data"));
    }
    let may_differ = row.command().tips.contains(&CommandTip("nondeterministic_output"));
    for pair in ours.replies.iter().zip(&theirs.replies) {
        let are_alike = match pair {
            (Reply::Integer(ours), Reply::Integer(theirs)) => ours == theirs,
            (Reply::Array(ours), Reply::Array(theirs)) => ours.len() == theirs.len(),
            _ => true,
        };
        if is_empty(pair.0) || is_empty(pair.1) || !(are_alike || may_differ) {
            let (ours, theirs) = (pair.0.to_string(), pair.1.to_string());
            return Err(failed(format!(
                "empty or unlike replies: `{ours:.80}` and `{theirs:.80}`"
            )));
        }
    }
    Ok(())
}

fn is_empty(reply: &Reply) -> bool {
    match reply {
        Reply::Array(all) => all.iter().all(is_empty),
        other => matches!(other, Reply::Null | Reply::NullArray),
    }
}

fn changes(valkey: &mut Resp) -> Result<u64, BenchError> {
    let info = valkey.send(&[split("INFO persistence")])?.remove(0).to_string();
    number_in(&info, "rdb_changes_since_last_save").ok_or_else(|| failed("INFO counts no changes"))
}

/// Returns a server's CPU time once it rests, so that work that it defers counts for the commands that caused it.
/// Linux also adds the time of a running thread only at the next tick.
fn settled_cpu(pid: u32) -> Result<Duration, BenchError> {
    cpu::await_idle_for(&[pid], Duration::from_millis(2), Duration::from_millis(200))?;
    cpu::of(&[pid])
}

const VALKEY: usize = 1;
const CALLS_MIN: usize = 2;
const SETUP_PIPELINE: usize = 1_000;
/// Slow rows get fewer calls, so that server and client need about this much CPU time for a turn.
const TURN_CPU: Duration = Duration::from_millis(50);
