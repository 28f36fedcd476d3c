//! Clients that record their commands and replies with timestamps.

use sunstar::base::ConnectionId;

use super::super::rivals::QUIET;
use super::model::{array, bulk, with_sources};
use super::search::{Call, NEVER, Served, check, listing};
use crate::gateways::Gateways;

/// The reply timeout. It exceeds the gateway's command timeout, so that the gateway's error is recorded.
const WAIT_MS_MAX: u64 = 6_000;

/// Records one history. It begins without keys and leaves none.
pub(crate) struct Recorder<'a> {
    pub(crate) gateways: &'a mut Gateways,
    pub(super) served: Served,
    nodes: Vec<u64>,
    connections: Vec<ConnectionId>,
    /// The commands of each client, in the order of sending.
    calls: Vec<Vec<Call>>,
    start_ms: u64,
}

impl<'a> Recorder<'a> {
    /// Connects a client to each of these nodes. The clients are numbered from 0.
    pub(crate) fn new(gateways: &'a mut Gateways, nodes: &[u64]) -> Self {
        let connections = nodes.iter().map(|&node| gateways.connect_to(node)).collect();
        let (calls, start_ms) = (vec![Vec::new(); nodes.len()], gateways.now_ms());
        let is_one_group = gateways.cluster.map().groups.len() == 1;
        // A client whose node has not received the push is served by a later entry.
        let is_one_node = nodes.iter().all(|&node| node == nodes[0]);
        let served = if is_one_group && is_one_node {
            Served::ByTheWrite
        } else {
            Served::BeforeTheKeyIsUsed
        };
        Self { gateways, served, nodes: nodes.to_vec(), connections, calls, start_ms }
    }

    /// Sends a command that the model knows, or a transaction with `; ` between its lines.
    pub(crate) fn send(&mut self, client: usize, command: &str) {
        self.gateways.ask(self.connections[client], &with_sources(command));
        let call = Call::new(command, self.now());
        self.calls[client].push(call);
    }

    pub(crate) fn is_answered(&self, client: usize) -> bool {
        self.calls[client].last().is_none_or(|call| call.answered != NEVER)
    }

    pub(crate) fn pass(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.gateways.pass(1);
            (0..self.calls.len()).for_each(|client| self.listen(client));
        }
    }

    /// Sends a command and runs until the cluster is idle. A client without a reply must by then be queued on its keys.
    pub(crate) fn send_and_rest(&mut self, client: usize, command: &str) {
        self.send(client, command);
        self.pass(QUIET);
        let now = self.now();
        for calls in &mut self.calls {
            if let Some(call) = calls.iter_mut().find(|call| call.answered == NEVER) {
                call.begun = call.begun.min(now);
            }
        }
    }

    pub(crate) fn await_all(&mut self) {
        while !(0..self.calls.len()).all(|client| self.is_answered(client)) {
            self.pass(1);
        }
    }

    /// Waits for all replies, reads the final state, and looks for a serial order.
    pub(crate) fn finish(mut self, reads: &[impl AsRef<str>]) -> Result<(), String> {
        self.await_all();
        for command in reads.iter().map(AsRef::as_ref).chain(["FLUSHDB"]) {
            self.send(0, command);
        }
        self.await_all();
        for &connection in &self.connections {
            assert_eq!(self.gateways.heard(connection), "", "a reply too many\n{}", self.report());
            self.gateways.disconnect(connection);
        }
        check(&self.calls, self.served).map_err(|dead_end| {
            let mut weaker = [Served::BeforeTheKeyIsUsed, Served::Eventually].into_iter();
            let kept = weaker.find(|&rule| check(&self.calls, rule).is_ok());
            let hint = kept.map(|rule| format!("\nthere is one if waiters are served {rule:?}"));
            format!("{}\n{dead_end}{}", self.report(), hint.unwrap_or_default())
        })
    }

    /// Calls `finish`, and panics if no serial order exists.
    #[track_caller]
    pub(crate) fn assert_serial(self, reads: &[&str]) {
        if let Err(report) = self.finish(reads) {
            panic!("{report}");
        }
    }

    fn listen(&mut self, client: usize) {
        let now = self.now();
        while let Some(call) = self.calls[client].iter_mut().find(|call| call.answered == NEVER) {
            let count = call.command.split("; ").count();
            let Some(replies) = self.gateways.take_replies(self.connections[client], count) else {
                assert!(now - call.sent < WAIT_MS_MAX, "a reply is missing\n{}", self.report());
                return;
            };
            call.answer(&essence(&call.command, &replies), now);
        }
    }

    fn now(&self) -> u64 {
        self.gateways.now_ms() - self.start_ms
    }

    fn report(&self) -> String {
        format!("clients at nodes {:?}\n{}", self.nodes, listing(&self.calls))
    }
}

/// Leaves out the replies before that of `EXEC`, and sorts that of `KEYS`.
fn essence(command: &str, replies: &str) -> String {
    if command == "KEYS *" && replies.starts_with('*') {
        let mut keys: Vec<_> = replies.split(' ').step_by(2).skip(1).collect();
        keys.sort_unstable();
        return array(keys.into_iter().map(bulk));
    }
    replies.trim_start_matches("+OK ").trim_start_matches("+QUEUED ").to_owned()
}
