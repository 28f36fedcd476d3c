//! One client for each process of the counter example, and the history of their results.
//!
//! One thread sends all commands and reads the replies, while the processes work concurrently. It numbers these
//! events, and the numbers are the history's time: a command begins before it is typed, and ends after its answer is read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use sunstar_history::{Answer, Begun, Operation, Outcome, Place, Record, Status};
use sunstar_raft_server::parts::Time;
use sunstar_testbed::wait::TIMEOUT;

use crate::cluster::Cluster;

/// What a client may add. With one amount, a command of unknown outcome could explain any other that ran twice. With
/// many, the checker would have to try every set of unknown commands.
const AMOUNTS: std::ops::Range<i64> = 1000..1008;

pub(crate) struct Clients {
    pub cluster: Cluster,
    pub history: Vec<Record>,
    by_node: BTreeMap<u64, Client>,
    /// The nodes whose clients type a command whenever they have an answer.
    busy: BTreeSet<u64>,
    events: u64,
    random: fastrand::Rng,
}

#[derive(Default)]
struct Client {
    /// The lines that are not answered yet, oldest first. `None` is one that is no part of the history.
    unanswered: VecDeque<Option<Begun>>,
    /// The reply to the last line that is not part of the history.
    reply: Option<String>,
    successes: u64,
}

impl Clients {
    pub(crate) fn new(cluster: Cluster, seed: u64) -> Self {
        Self {
            cluster,
            history: Vec::new(),
            by_node: (1..=5).map(|node| (node, Client::default())).collect(),
            busy: BTreeSet::new(),
            events: 0,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// Keeps the clients of these nodes busy from now on, and waits until each has had `count` further successes.
    pub(crate) fn work(&mut self, nodes: &[u64], count: u64) {
        self.busy.extend(nodes);
        let goals: Vec<_> =
            nodes.iter().map(|it| (it, self.by_node[it].successes + count)).collect();
        self.run_until(&format!("{count} commands succeed on each of {nodes:?}"), |this| {
            goals.iter().all(|(node, goal)| this.by_node[node].successes >= *goal)
        });
    }

    /// Stops a node's client, and waits for its last answer.
    pub(crate) fn rest(&mut self, node: u64) {
        self.busy.remove(&node);
        let is_idle = |this: &Self| this.by_node[&node].unanswered.is_empty();
        self.run_until(&format!("node {node} answers"), is_idle);
    }

    /// Kills nodes in the middle of their commands.
    pub(crate) fn kill(&mut self, nodes: &[u64]) {
        self.type_commands();
        for (node, line) in self.cluster.kill(nodes) {
            self.take_answer(node, line);
        }
        let now = self.now();
        for &node in nodes {
            self.busy.remove(&node);
            let unanswered = std::mem::take(&mut self.client(node).unanswered);
            self.history.extend(unanswered.into_iter().flatten().map(|it| it.unanswered(now)));
        }
    }

    /// Types a command of the history.
    pub(crate) fn begin(&mut self, node: u64, operation: Operation) {
        let line = match operation {
            Operation::Increment { delta } => format!("add {delta}"),
            Operation::Get => "get".to_owned(),
            other => unreachable!("the counter cannot {other}"),
        };
        let begun = Begun { client: node, key: b"sum".to_vec(), operation, invoked: self.now() };
        self.client(node).unanswered.push_back(Some(begun));
        self.cluster.send(node, &line);
    }

    /// Types a line that is no part of the history. [`Self::await_reply`] returns its answer.
    pub(crate) fn tell(&mut self, node: u64, line: &str) {
        self.client(node).reply = None;
        self.client(node).unanswered.push_back(None);
        self.cluster.send(node, line);
    }

    pub(crate) fn await_reply(&mut self, node: u64) -> String {
        self.run_until(&format!("node {node} replies"), |this| this.by_node[&node].reply.is_some());
        self.client(node).reply.take().expect("it has come")
    }

    /// Repeats a line, while the clients work, until `accept` returns a value for its reply.
    pub(crate) fn ask_until<T>(
        &mut self,
        node: u64,
        line: &str,
        accept: impl Fn(&str) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.tell(node, line);
            let reply = self.await_reply(node);
            if let Some(accepted) = accept(&reply) {
                return accepted;
            }
            assert!(Instant::now() < deadline, "node {node} still answers `{line}` with: {reply}");
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done(self) {
            self.type_commands();
            let Some((node, line)) = self.cluster.next_line(deadline) else {
                let last = |node| self.history.iter().rfind(|record| record.client == node);
                let last: Vec<_> = (1..=5).filter_map(last).map(Record::to_string).collect();
                panic!("{what}: not within {TIMEOUT:?}. The clients' last commands: {last:#?}");
            };
            self.take_answer(node, line);
        }
    }

    fn type_commands(&mut self) {
        for node in self.busy.clone() {
            if self.by_node[&node].unanswered.is_empty() {
                let add = Operation::Increment { delta: self.random.i64(AMOUNTS) };
                let operation = if self.random.bool() { add } else { Operation::Get };
                self.begin(node, operation);
            }
        }
    }

    fn take_answer(&mut self, node: u64, line: String) {
        let now = self.now();
        let client = self.client(node);
        let Some(begun) = client.unanswered.pop_front().expect("a line was typed for it") else {
            client.reply = Some(line);
            return;
        };
        let outcome = outcome_of(&begun.operation, line);
        client.successes += u64::from(matches!(outcome, Outcome::Applied(_)));
        self.history.push(Record { outcome, ..begun.unanswered(now) });
    }

    fn client(&mut self, node: u64) -> &mut Client {
        self.by_node.get_mut(&node).expect("nodes are 1 to 5")
    }

    fn now(&mut self) -> Time {
        self.events += 1;
        Time(self.events)
    }
}

fn outcome_of(operation: &Operation, line: String) -> Outcome {
    if line.starts_with("error: the outcome is unknown") {
        return Outcome::Unknown { reason: line };
    }
    if line.starts_with("error: ") {
        return Outcome::Rejected { reason: line };
    }
    let (status, number, value) = match (operation, line.parse().expect("a sum")) {
        // To the checker, a counter to which nothing was added is an absent key.
        (Operation::Get, 0) => (Status::NotFound, 0, None),
        (Operation::Get, _) => (Status::Done, 0, Some(line.into_bytes())),
        (_, sum) => (Status::Done, sum, None),
    };
    Outcome::Applied(Answer { status, number, value, place: Place::default() })
}
