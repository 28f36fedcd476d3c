//! Clients that retry each command on other members until it is answered, and record the history of results.
//!
//! One thread sends all commands and reads the replies, while the processes work concurrently. It numbers these
//! events, and the numbers are the history's time. All attempts of a command make one record, so no outcome stays unknown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use sunstar_history::{Answer, Begun, Operation, Outcome, Place, Record, Status};
use sunstar_raft_server::parts::Time;
use sunstar_testbed::wait::TIMEOUT;

use crate::cluster::Cluster;

/// The number of events after which all clients switch to the next key, so that values stay short.
const EVENTS_PER_KEY: u64 = 400;
/// The odds (one in N) that a reply is discarded. Faults alone seldom make a client retry an append that has run.
const LOSS_ODDS: u32 = 8;

pub(crate) struct Clients {
    pub cluster: Cluster,
    pub history: Vec<Record>,
    /// Counts the attempts of appends that a fault has left without an answer.
    pub interrupted: u64,
    sessions: Vec<Session>,
    consoles: BTreeMap<u64, Console>,
    /// The nodes to which the clients send their commands.
    targets: BTreeSet<u64>,
    /// Whether the clients begin no further commands.
    is_ending: bool,
    events: u64,
    random: fastrand::Rng,
}

struct Session {
    id: String,
    /// The unanswered command, with its console line.
    command: Option<(Begun, String)>,
    last_node: u64,
    /// Whether an attempt waits at `last_node`.
    is_waiting: bool,
}

#[derive(Default)]
struct Console {
    /// The sender of each unanswered line, oldest first.
    askers: VecDeque<Asker>,
    /// The answer to the test's last line.
    reply: Option<String>,
    successes: u64,
}

enum Asker {
    Client(usize),
    Test,
    /// The client has gone to another member.
    Nobody,
}

impl Clients {
    pub(crate) fn new(cluster: Cluster, nodes: &[u64]) -> Self {
        Self {
            cluster,
            history: Vec::new(),
            interrupted: 0,
            sessions: Vec::new(),
            consoles: nodes.iter().map(|&node| (node, Console::default())).collect(),
            targets: BTreeSet::new(),
            is_ending: false,
            events: 0,
            random: fastrand::Rng::with_seed(1),
        }
    }

    /// Adds a client, which opens its session on `node`.
    pub(crate) fn add(&mut self, node: u64) {
        let id = self.ask(node, "open");
        self.sessions.push(Session { id, command: None, last_node: node, is_waiting: false });
    }

    /// Sends commands only to these nodes from now on, and waits until each has answered `count` further ones.
    pub(crate) fn work(&mut self, nodes: &[u64], count: u64) {
        self.targets = nodes.iter().copied().collect();
        let goals: Vec<_> =
            nodes.iter().map(|it| (it, self.consoles[it].successes + count)).collect();
        self.run_until(&format!("{count} commands succeed on each of {nodes:?}"), |this| {
            goals.iter().all(|(node, goal)| this.consoles[node].successes >= *goal)
        });
    }

    /// Sends a node no further commands, and waits for its last answer.
    pub(crate) fn rest(&mut self, node: u64) {
        self.targets.remove(&node);
        self.run_until(&format!("node {node} answers"), |it| it.consoles[&node].askers.is_empty());
    }

    /// Lets the clients that wait for a node try elsewhere. Their attempts stay in that node, and may still run.
    pub(crate) fn abandon(&mut self, node: u64) {
        self.targets.remove(&node);
        for asker in &mut self.consoles.get_mut(&node).expect("a known node").askers {
            if let Asker::Client(client) = std::mem::replace(asker, Asker::Nobody) {
                let session = &mut self.sessions[client];
                let (begun, _) = session.command.as_ref().expect("it waits");
                self.interrupted += u64::from(!begun.operation.is_read());
                session.is_waiting = false;
            }
        }
    }

    /// Kills nodes in the middle of their commands. Their last answers are lost.
    pub(crate) fn kill(&mut self, nodes: &[u64]) {
        self.type_commands();
        self.cluster.kill(nodes);
        for &node in nodes {
            self.abandon(node);
            self.console(node).askers.clear();
        }
    }

    /// Waits for the last commands, and then reads every key on each of these nodes.
    pub(crate) fn finish(&mut self, nodes: &[u64]) {
        self.is_ending = true;
        let is_idle = |this: &Self| this.sessions.iter().all(|session| session.command.is_none());
        self.run_until("all commands are answered", is_idle);
        for key in 0..=self.events / EVENTS_PER_KEY {
            for &node in nodes {
                let begun = self.begin(self.sessions.len(), key, Operation::Get);
                let value = self.ask(node, &format!("get {key}"));
                self.record(begun, value);
            }
        }
    }

    /// Types a line that is no part of the history. [`Self::await_reply`] returns its answer.
    pub(crate) fn tell(&mut self, node: u64, line: &str) {
        self.console(node).reply = None;
        self.console(node).askers.push_back(Asker::Test);
        self.cluster.send(node, line);
    }

    /// Whether a node has answered the line of [`Self::tell`] with anything but an error.
    pub(crate) fn has_succeeded(&self, node: u64) -> bool {
        self.consoles[&node].reply.as_deref().is_some_and(|reply| !is_error(reply))
    }

    pub(crate) fn await_reply(&mut self, node: u64) -> String {
        self.run_until(&format!("node {node} replies"), |it| it.consoles[&node].reply.is_some());
        self.console(node).reply.take().expect("it has come")
    }

    /// Repeats a line, while the clients work, until its answer is no error.
    pub(crate) fn ask(&mut self, node: u64, line: &str) -> String {
        self.ask_until(node, line, |reply| !is_error(reply))
    }

    /// Repeats a line, while the clients work, until its answer `is_right`.
    pub(crate) fn ask_until(
        &mut self,
        node: u64,
        line: &str,
        is_right: impl Fn(&str) -> bool,
    ) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.tell(node, line);
            let reply = self.await_reply(node);
            if is_right(&reply) {
                return reply;
            }
            let has_time = Instant::now() < deadline;
            assert!(has_time, "node {node} still answers `{line:.80}` with: {reply}");
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done(self) {
            self.type_commands();
            let Some((node, line)) = self.cluster.next_line(deadline) else {
                panic!("{what}: not within {TIMEOUT:?}");
            };
            match self.console(node).askers.pop_front().expect("a line was typed for it") {
                Asker::Client(client) => self.take_answer(client, node, line),
                Asker::Test => self.console(node).reply = Some(line),
                Asker::Nobody => {}
            }
        }
    }

    fn type_commands(&mut self) {
        for client in 0..self.sessions.len() {
            if self.sessions[client].command.is_none() && !self.is_ending {
                self.sessions[client].command = Some(self.draw_command(client));
            }
            let session = &mut self.sessions[client];
            let Some((_, line)) = session.command.as_ref().filter(|_| !session.is_waiting) else {
                continue;
            };
            // The shortest queue, so that a member that catches up does not gather all clients.
            let others = self.targets.iter().filter(|&&node| node != session.last_node);
            let rank = |node: &&u64| (self.consoles[node].askers.len(), self.random.u32(..));
            let Some(&node) = others.min_by_key(rank) else { continue };
            self.cluster.send(node, line);
            (session.last_node, session.is_waiting) = (node, true);
            self.console(node).askers.push_back(Asker::Client(client));
        }
    }

    fn draw_command(&mut self, client: usize) -> (Begun, String) {
        let (number, key) = (self.events, self.events / EVENTS_PER_KEY);
        if self.random.bool() {
            return (self.begin(client, key, Operation::Get), format!("get {key}"));
        }
        let token = format!("{number};");
        let line = format!("append {} {number} {key}={token}", self.sessions[client].id);
        (self.begin(client, key, Operation::Append { value: token.into_bytes() }), line)
    }

    fn take_answer(&mut self, client: usize, node: u64, line: String) {
        self.sessions[client].is_waiting = false;
        if is_error(&line) {
            println!("  node {node}: {line}");
            assert!(!line.contains("session"), "node {node} has lost a session or an output");
        } else if self.random.u32(..LOSS_ODDS) > 0 {
            let (begun, _) = self.sessions[client].command.take().expect("it has waited");
            self.console(node).successes += 1;
            self.record(begun, line);
        }
    }

    fn begin(&mut self, client: usize, key: u64, operation: Operation) -> Begun {
        let key = key.to_string().into_bytes();
        Begun { client: client as u64, key, operation, invoked: self.now() }
    }

    fn record(&mut self, begun: Begun, line: String) {
        let (status, number, value) = match begun.operation {
            Operation::Get if line.is_empty() => (Status::NotFound, 0, None),
            Operation::Get => (Status::Done, 0, Some(line.into_bytes())),
            _ => (Status::Done, line.parse().expect("a length"), None),
        };
        let outcome = Outcome::Applied(Answer { status, number, value, place: Place::default() });
        let now = self.now();
        self.history.push(Record { outcome, ..begun.unanswered(now) });
    }

    fn console(&mut self, node: u64) -> &mut Console {
        self.consoles.get_mut(&node).expect("a known node")
    }

    fn now(&mut self) -> Time {
        self.events += 1;
        Time(self.events)
    }
}

fn is_error(line: &str) -> bool {
    line.starts_with("error: ")
}
