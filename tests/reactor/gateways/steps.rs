//! Sequences of steps that many gateway tests share. A round is one simulated millisecond.

use sunstar::base::{ConnectionId, Slot};

use super::{FIRST, Gateways};

impl Gateways {
    /// Connects client 1 to the first node's gateway.
    pub(crate) fn with_client(mut self) -> (Self, ConnectionId) {
        let client = self.connect(1);
        (self, client)
    }

    /// Connects clients 1 to `N` to the first node's gateway.
    pub(crate) fn with_clients<const N: usize>(mut self) -> (Self, [ConnectionId; N]) {
        let clients = std::array::from_fn(|index| self.connect(index as u64 + 1));
        (self, clients)
    }

    /// Connects a new client to the gateway of each of `nodes`.
    pub(crate) fn with_clients_at<const N: usize>(
        mut self,
        nodes: [u64; N],
    ) -> (Self, [ConnectionId; N]) {
        let clients = nodes.map(|node| self.connect_to(node));
        (self, clients)
    }

    /// Sends commands and runs `rounds` rounds, leaving any replies unread.
    pub(crate) fn ask_and_pass(&mut self, client: ConnectionId, commands: &str, rounds: usize) {
        self.ask(client, commands);
        self.pass(rounds);
    }

    /// Sends commands and returns the replies that arrive within `ms` milliseconds.
    pub(crate) fn say_within(&mut self, client: ConnectionId, commands: &str, ms: usize) -> String {
        self.ask(client, commands);
        self.hear_after(client, ms)
    }

    /// Runs `rounds` rounds and returns the client's unread replies.
    pub(crate) fn hear_after(&mut self, client: ConnectionId, rounds: usize) -> String {
        self.pass(rounds);
        self.heard(client)
    }

    /// Runs `rounds` rounds and then resumes all stalled links.
    pub(crate) fn unstall_after(&mut self, rounds: usize) {
        self.pass(rounds);
        self.stalled.clear();
    }

    pub(crate) fn update_view_after(&mut self, rounds: usize) {
        self.pass(rounds);
        self.update_view();
    }

    /// Stops dropping frames and runs until every command is answered.
    pub(crate) fn settle_without_loss(&mut self) {
        self.lost = None;
        self.settle();
    }

    /// Opens a session for `ONCE` and returns its token.
    pub(crate) fn open_session(&mut self, client: ConnectionId) -> String {
        self.say(client, "SESSION OPEN").split(' ').nth(1).expect("a token").to_owned()
    }

    /// Crashes the leader of the group that owns `slot` in the initial shard map.
    pub(crate) fn crash_leader_of(&mut self, slot: Slot) {
        let leader = self.cluster.leader(self.cluster.map().group_of(slot));
        self.crash(leader.filter(|&node| node != FIRST).expect("another node leads"));
    }

    /// Counts the occurrences of `part` in the frames that gateways have sent to reactors.
    pub(crate) fn count_sent(&self, part: &[u8]) -> usize {
        self.frames.windows(part.len()).filter(|it| *it == part).count()
    }

    /// Returns the number of keys that all running nodes together have evicted.
    pub(crate) fn evicted_keys(&self) -> u64 {
        self.cluster.ids().iter().map(|&id| self.cluster.brief_status(id).evicted_keys).sum()
    }

    /// Runs until every command is answered, and returns the client's unread replies.
    pub(crate) fn hear_all(&mut self, client: ConnectionId) -> String {
        self.settle();
        self.heard(client)
    }

    /// Connects client 1 and runs `commands`, discarding their replies.
    pub(crate) fn with_setup(mut self, commands: &str) -> (Self, ConnectionId) {
        let client = self.connect(1);
        self.say(client, commands);
        (self, client)
    }

    /// Waits for a reply to each of `lines`, runs `ms` more milliseconds, and returns the replies.
    #[track_caller]
    pub(crate) fn call_and_pass(&mut self, client: ConnectionId, lines: &str, ms: usize) -> String {
        let replies = self.call(client, lines);
        self.pass(ms);
        replies
    }
}
