//! The search for a serial order that respects real time and the order of each connection.
//!
//! Wing and Gong's algorithm visits no state twice. A command that blocks takes several steps: it joins its keys' queues
//! at some time after it was sent, and it ends when it is [served](Served) or after its timeout.

use std::collections::BTreeSet;

use super::model::{Model, timeout_ms, uses};

pub(super) const NEVER: u64 = u64::MAX;

/// The number of states after which a search fails. Many waiters that may be served in any order produce far more.
const STATES_MAX: usize = 100_000;

/// The rule for when a write serves a blocked client. The variants go from strictest to weakest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Served {
    /// Before anything else runs, and the longest waiter first, as in Redis.
    ByTheWrite,
    /// Like `ByTheWrite`, but commands that do not use the written key may run in between.
    BeforeTheKeyIsUsed,
    /// At any time, if it is still there. After a change of leader or a move, a group skips a waiter until its gateway
    /// has confirmed it.
    Eventually,
}

/// A command or a transaction. Times are milliseconds, in each of which clients listen before they send.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) command: String,
    reply: String,
    pub(super) sent: u64,
    /// The time by which the command has run or blocked: `sent < begun <= answered`.
    pub(super) begun: u64,
    pub(super) answered: u64,
}

impl Call {
    pub(super) fn new(command: &str, sent: u64) -> Self {
        let command = command.to_owned();
        Self { command, reply: String::new(), sent, begun: NEVER, answered: NEVER }
    }

    pub(super) fn answer(&mut self, reply: &str, now: u64) {
        (self.reply, self.begun, self.answered) = (reply.to_owned(), self.begun.min(now), now);
    }
}

/// Searches for a serial order of the clients' `calls`. The error describes the longest partial order.
pub(super) fn check(calls: &[Vec<Call>], served: Served) -> Result<(), String> {
    // Most histories keep the stricter rule too, whose search is far smaller.
    if served == Served::Eventually && check(calls, Served::BeforeTheKeyIsUsed).is_ok() {
        return Ok(());
    }
    let mut search =
        Search { calls, served, seen: BTreeSet::new(), order: Vec::new(), dead_end: None };
    if search.completes(&State { ended: vec![0; calls.len()], model: Model::default() }) {
        return Ok(());
    }
    if search.seen.len() >= STATES_MAX {
        return Err(format!("the search was given up after {STATES_MAX} states"));
    }
    Err(search.dead_end.expect("every failed search has one").1)
}

/// A line for each call, in the order of sending. `2.0` is the first call of client 2.
pub(super) fn listing(calls: &[Vec<Call>]) -> String {
    let mut lines = Vec::new();
    for (client, own) in calls.iter().enumerate() {
        for (index, Call { command, reply, sent, begun, answered }) in own.iter().enumerate() {
            let end = if *answered == NEVER { String::new() } else { answered.to_string() };
            let note =
                if begun < answered { format!(" (blocked by {begun})") } else { String::new() };
            let line = format!("{client}.{index:<2} {sent:4}..{end:4} {command} => {reply}{note}");
            lines.push((sent, line));
        }
    }
    lines.sort_by_key(|&(sent, _)| sent);
    lines.into_iter().map(|(_, line)| line).collect::<Vec<_>>().join("\n")
}

struct Search<'a> {
    calls: &'a [Vec<Call>],
    served: Served,
    seen: BTreeSet<State<'a>>,
    /// The steps that have led to the current state.
    order: Vec<String>,
    /// The most calls that any order has ended, and its description.
    dead_end: Option<(usize, String)>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct State<'a> {
    /// The number of finished commands of each client.
    ended: Vec<usize>,
    model: Model<'a>,
}

impl<'a> Search<'a> {
    fn completes(&mut self, state: &State<'a>) -> bool {
        if self.open_calls(state).next().is_none() {
            return true;
        }
        if self.seen.len() >= STATES_MAX || !self.seen.insert(state.clone()) {
            return false;
        }
        let mut objections = Vec::new();
        for (client, call) in self.candidates(state) {
            let (mut next, name) = (state.clone(), format!("{client}.{}", state.ended[client]));
            let reply = if next.model.is_blocked(client) {
                next.model.resume(client)
            } else {
                next.model.call(client, &call.command)
            };
            if let Some(other) = reply.as_ref().filter(|&reply| *reply != call.reply) {
                objections.push(format!("\n  {name} {} would get {other}", call.command));
                continue;
            }
            if self.served == Served::Eventually {
                next.model.forget_order_of_waiters();
            }
            next.ended[client] += usize::from(reply.is_some());
            self.order.push(match reply {
                Some(_) => name,
                None if next.model.is_overdue(client) => format!("({name} is due)"),
                None => format!("({name} blocks)"),
            });
            if self.completes(&next) {
                return true;
            }
            self.order.pop();
        }
        let ended = state.ended.iter().sum();
        if self.dead_end.as_ref().is_none_or(|&(most, _)| ended > most) {
            let (order, objections) = (self.order.join(" "), objections.concat());
            self.dead_end =
                Some((ended, format!("no serial order; the longest is {order}{objections}")));
        }
        false
    }

    /// The calls that may take the next step, the likeliest first.
    fn candidates(&self, state: &State<'a>) -> Vec<(usize, &'a Call)> {
        let (model, woken) = (&state.model, state.model.woken());
        let deadline = |&(client, call): &(usize, &Call)| {
            let may_be_late = model.is_blocked(client) || self.served == Served::Eventually;
            if may_be_late { call.answered } else { call.begun }
        };
        let mut open: Vec<_> = self.open_calls(state).collect();
        open.sort_by_key(deadline);
        let horizon = deadline(&open[0]);
        let wait_of = |client: usize| &self.calls[client][state.ended[client]].command;
        let is_early = |call: &Call| {
            woken.iter().any(|(key, &first)| uses(&call.command, &call.reply, key, wait_of(first)))
        };
        let is_reader = |call: &Call| call.command.starts_with("XREAD");
        open.retain(|&(client, call)| match self.served {
            Served::Eventually if model.is_ready(client) => true,
            // Readers take nothing from each other.
            Served::BeforeTheKeyIsUsed if model.is_ready(client) && is_reader(call) => true,
            _ if model.is_ready(client) && !model.is_overdue(client) => {
                woken.values().any(|&first| first == client)
            }
            Served::ByTheWrite if !woken.is_empty() => false,
            _ if model.is_blocked(client) => {
                timeout_ms(&call.command).is_some_and(|ms| call.sent + ms <= horizon)
            }
            Served::BeforeTheKeyIsUsed if is_early(call) => false,
            _ => call.sent < horizon,
        });
        open
    }

    /// Each client's first call that has not ended.
    fn open_calls(&self, state: &State<'a>) -> impl Iterator<Item = (usize, &'a Call)> {
        let clients = self.calls.iter().zip(&state.ended).enumerate();
        clients.filter_map(|(client, (calls, &ended))| Some((client, calls.get(ended)?)))
    }
}

/// Each line has a client, the times `sent`, `begun` and `answered`, a command, and its reply or `right | wrong`.
const ANOMALIES: [&str; 11] = [
    // A stale read.
    "0 0 1 1 SET a 1 => +OK
     1 1 2 2 GET a => $1 1 | $-1",
    // Half a write.
    "0 0 9 9 MSET a 1 b 1 => +OK
     1 1 2 2 MGET a b => *2 $-1 $-1 | *2 $1 1 $-1",
    // A pipeline out of order.
    "0 0 9 9 SET a 1 => +OK
     0 0 9 9 SET b 1 => +OK
     1 1 2 2 MGET a b => *2 $1 1 $-1 | *2 $-1 $1 1",
    // Write skew.
    "0 0 9 9 MULTI; GET a; INCR b; EXEC => *2 $1 1 :1 | *2 $-1 :1
     1 0 9 9 MULTI; GET b; INCR a; EXEC => *2 $-1 :1",
    // A watched key that came and went.
    "0 0 1 1 WATCH a => +OK
     1 1 2 2 MULTI; INCR a; DEL a; EXEC => *2 :1 :1
     0 2 3 3 MULTI; INCR b; EXEC => *-1 | *1 :1",
    // A refusal.
    "0 0 1 1 GET a => $-1 | -TRYAGAIN",
    // A later command takes a waiter's element.
    "0 0 1 200 BLPOP a b 0.1 => *2 $1 a $1 1 | *-1
     1 1 2 2 RPUSH a 1 => :1
     1 2 3 3 LPOP a => $-1 | $1 1",
    // The younger waiter is served.
    "0 0 1 200 BLPOP a b 0.1 => *2 $1 a $1 1 | *-1
     1 1 2 200 BLPOP a 0.1 => *-1 | *2 $1 a $1 1
     2 2 3 3 RPUSH a 1 => :1",
    // The second key before the first.
    "0 0 1 9 BLPOP a b 0 => *2 $1 a $1 1 | *2 $1 b $1 2
     1 1 2 2 MULTI; RPUSH b 2; RPUSH a 1; EXEC => *2 :1 :1",
    // A lost wake-up.
    "0 0 200 200 XREAD BLOCK 100 STREAMS a 0 => *1 *2 $1 a *1 *2 $3 1-0 *2 $1 f $1 1 | *-1
     1 1 2 2 XADD a 1-* f 1 => $3 1-0",
    // An element in neither list.
    "0 0 9 9 BLMOVE a b LEFT RIGHT 0 => $1 1
     1 1 2 2 RPUSH a 1 => :1
     1 2 3 3 EXISTS a b => :1 | :0",
];

#[test]
fn each_anomaly_is_found_and_the_right_replies_pass() {
    for (text, is_right) in ANOMALIES.into_iter().flat_map(|text| [(text, true), (text, false)]) {
        let mut calls = vec![Vec::new(); 3];
        for line in text.lines() {
            let (head, reply) = line.trim().split_once(" => ").unwrap();
            let (right, wrong) = reply.split_once(" | ").unwrap_or((reply, reply));
            let fields: Vec<_> = head.splitn(5, ' ').collect();
            let [sent, begun, answered] = [1, 2, 3].map(|at| fields[at].parse().unwrap());
            let mut call = Call { begun, ..Call::new(fields[4], sent) };
            call.answer(if is_right { right } else { wrong }, answered);
            calls[fields[0].parse::<usize>().unwrap()].push(call);
        }
        for served in [Served::ByTheWrite, Served::BeforeTheKeyIsUsed] {
            assert_eq!(check(&calls, served).is_ok(), is_right, "{served:?}\n{}", listing(&calls));
        }
    }
}
