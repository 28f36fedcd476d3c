//! One virtual host: a replica, a disk that completes writes when told to, and a state machine.

use std::collections::VecDeque;

use crate::disk::{Disk, Write};
use crate::notation;
use sunstar_base::{GroupId, Incarnation, Index, Micros, NodeId, Term, Time};
use sunstar_raft::{
    Configuration, Doubt, Entry, Lease, Message, Raft, RaftConfig, ReadState, SnapshotMeta,
};

/// One node of a `World`.
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) config: RaftConfig,
    /// The replica, or `None` while the node is down.
    pub(crate) raft: Option<Raft>,
    /// The state that survives a crash.
    pub(crate) disk: Disk,
    /// The initial configuration, which a blank disk starts from.
    first: Configuration,
    /// The disk writes in flight, which complete in order.
    pub(crate) writes: VecDeque<Write>,
    /// Whether writes wait for the script instead of completing at once.
    pub(crate) disk_held: bool,
    /// Whether completions of writes are reported late and in any order.
    pub(crate) completions_held: bool,
    /// The position of the last entry that the state machine has applied.
    pub(crate) applied: SnapshotMeta,
    /// The committed entries that wait to be applied.
    pub(crate) to_apply: VecDeque<Entry>,
    /// Whether entries wait for the script instead of being applied at once.
    pub(crate) apply_held: bool,
    /// Confirmed reads that wait until the state machine is far enough.
    pub(crate) reads: Vec<ReadState>,
    /// Ticks of this node's clock per thousand of the world's.
    pub(crate) clock_rate: u64,
    /// The number of starts so far, which seeds the next start.
    pub(crate) lives: u64,
    /// Whether the host has no randomness: it calls `Raft::new` with one seed, and its clock begins at 0 at every start.
    pub(crate) plain: bool,
    /// The timeout that the host passes to `Raft::ask_quorum_first`, if it enables that mode.
    pub(crate) read_patience: Option<Micros>,
    /// The lengths that the host passes to `Raft::with_lease_length`, one for each start in turn.
    pub(crate) lease_lengths: Vec<Option<Micros>>,
    /// The global time at which this node's clock showed 0.
    clock_origin: Time,
}

impl Node {
    pub(crate) fn new(id: NodeId, configuration: &Configuration) -> Self {
        let disk = Disk::new(configuration);
        Self {
            id,
            config: RaftConfig::new(GroupId(1), id),
            raft: None,
            applied: disk.snapshot.clone(),
            disk,
            first: configuration.clone(),
            writes: VecDeque::new(),
            disk_held: false,
            to_apply: VecDeque::new(),
            apply_held: false,
            completions_held: false,
            reads: Vec::new(),
            clock_rate: 1_000,
            lives: 0,
            plain: false,
            read_patience: None,
            lease_lengths: vec![None],
            clock_origin: Time(0),
        }
    }

    /// Converts the global time to this node's local time.
    pub(crate) fn clock(&self, now: Time) -> Time {
        Time((now.0 - self.clock_origin.0) / 1_000 * self.clock_rate)
    }

    /// Returns the global time of this node's next timer.
    pub(crate) fn wakes_at(&self) -> Option<Time> {
        let deadline = self.raft.as_ref()?.deadline();
        let wait = deadline.0.checked_add(self.clock_rate - 1)?;
        Some(Time((wait / self.clock_rate * 1_000).checked_add(self.clock_origin.0)?))
    }

    /// Starts from what the disk holds.
    pub(crate) fn start(&mut self, now: Time) {
        self.lives += 1;
        self.applied = self.disk.snapshot.clone();
        let (config, stored) = (self.config.clone(), self.disk.recover());
        let mut raft = if self.plain {
            self.clock_origin = now;
            Raft::new(self.clock(now), config, stored)
        } else {
            let life = config.seed ^ (self.lives << 20);
            Raft::with_life(self.clock(now), config, stored, life)
        };
        if let Some(length) = self.lease_lengths[0] {
            raft = raft.with_lease_length(length);
        }
        self.lease_lengths.rotate_left(1);
        if let Some(patience) = self.read_patience {
            raft.ask_quorum_first(patience);
        }
        self.raft = Some(raft);
    }

    /// Crashes the node. The first `survivors` writes in flight reach the disk without being reported.
    pub(crate) fn crash(&mut self, survivors: usize) {
        self.raft = None;
        self.reads.clear();
        self.to_apply.clear();
        for write in std::mem::take(&mut self.writes).into_iter().take(survivors) {
            self.disk.complete(&write);
        }
    }

    /// Makes a stopped node's disk lose durable data, in a way that the next start detects.
    pub(crate) fn forget(&mut self, doubt: Doubt, from: Index) {
        assert!(self.raft.is_none(), "{} runs", self.id);
        self.disk.forget(doubt, from, &self.first);
    }

    /// Gives a stopped node an empty disk.
    pub(crate) fn wipe(&mut self, incarnation: Incarnation) {
        assert!(self.raft.is_none(), "{} runs", self.id);
        self.disk = Disk::new(&self.first);
        self.disk.doubt = Some(Doubt::Blank);
        self.config.incarnation = Some(incarnation);
    }

    /// Completes the oldest write. Returns its messages and the position of the last durable entry.
    pub(crate) fn complete_write(&mut self) -> Option<(Vec<Message>, Term, Index)> {
        let write = self.writes.pop_front()?;
        self.disk.complete(&write);
        let (term, index) = self.disk.last_place();
        Some((write.messages, term, index))
    }

    /// Applies and returns the next committed entry, if there is one.
    pub(crate) fn apply_next(&mut self) -> Option<Entry> {
        let entry = self.to_apply.pop_front()?;
        assert_eq!(entry.index, self.applied.index.next(), "{} applies out of order", self.id);
        (self.applied.index, self.applied.term) = (entry.index, entry.term);
        self.applied.timestamp = entry.timestamp;
        Some(entry)
    }

    /// Takes a snapshot of the state machine, durable at once.
    pub(crate) fn take_snapshot(&mut self) -> SnapshotMeta {
        if let Some(raft) = &self.raft {
            self.applied.configuration = raft.configuration_at(self.applied.index).clone();
        }
        self.disk.snapshot = self.applied.clone();
        self.applied.clone()
    }
}

/// Applies an option of a script's `nodes` command.
pub(crate) fn set_option(node: &mut Node, name: &str, value: &str) {
    let config = &mut node.config;
    let number = || value.parse::<usize>().unwrap_or_else(|_| panic!("{name}={value}"));
    match name {
        "pre-vote" => config.pre_vote = value == "on",
        "check-quorum" => config.check_quorum = value == "on",
        "window" => config.in_flight_messages_max = number(),
        "window-bytes" => config.in_flight_bytes_max = number(),
        "message-bytes" => config.message_bytes_max = number(),
        "uncommitted-bytes" => config.uncommitted_bytes_max = number(),
        "count-everywhere" => config.counts_everywhere = value == "on",
        "promote" => config.promote_learners = value == "on",
        "promotion-lag" => config.promotion_lag_max = number() as u64,
        "message-entries" => config.message_entries_max = number(),
        "waiters" => config.waiters_max = number(),
        "apply-bytes" => config.apply_bytes_max = number(),
        "preferred" => config.preferred_leader = Some(notation::node(value)),
        "shared-detector" => config.shared_detector = value == "on",
        "lease-drift" => config.lease = Some(Lease { drift_percent: number() as u64 }),
        "lease-ms" => node.lease_lengths = vec![Some(Micros::from_millis(number() as u64))],
        _ => panic!("unknown option {name}"),
    }
}
