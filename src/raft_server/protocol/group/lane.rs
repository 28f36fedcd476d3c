//! One Raft log of a group, and its initialization from storage.

use sunstar_base::{Bytes, GroupId, Index, NodeId, Term, Time, WallTime};
use sunstar_merge::{self as merge, Content, Point};
use sunstar_raft::{
    Configuration, Entry, EntryKind, Input, Output, Raft, RaftConfig, RoleKind, SnapshotMeta,
    Stored,
};

use super::state::trail::{Trail, cost};
use crate::api::status::LaneStatus;
use crate::parts::{Record, StorageError, StoredLog, TrailPart};
use crate::protocol::context::Context;
use crate::protocol::payload::Payload;
use crate::protocol::roster::{FoundingRecord, PLACEHOLDER_INCARNATION};
use crate::protocol::snapshot::SnapshotHeader;

pub(super) struct Lane {
    pub number: u16,
    /// The ID of the lane's log, used by the storage and when the lanes' logs are merged.
    pub log: GroupId,
    pub raft: Raft,
    pub output: Output,
    pub trail: Trail,
    /// The term of the last entry that Raft handed out as committed.
    pub committed_term: Term,
    /// This log's Raft configuration, counting only the entries already merged with those of the group's other logs.
    pub config_at_last_merged_entry: Configuration,
    /// An upper bound on the index of the last membership or leader change, ignoring entries still in `output`.
    pub last_change_index: Index,
    /// The last term in which this server knew the lane's leader. Used to count leader changes.
    pub known_leader_term: Term,
    pub leader_changes: u64,
    /// The earliest time at which this leader may transfer leadership to a better node.
    pub leader_transfer_at: Time,
    /// A group's logs are merged by timestamp, so an idle one holds up the others. This is the timestamp that this log
    /// must reach, and when to remind its leader of that.
    pub timestamp_advance_reminder: Option<(WallTime, Time)>,
    /// Whether this server is stopping, and so starts no election.
    pub is_stopping: bool,
    /// Whether this stopping server has started a leadership transfer.
    pub began_handover: bool,
    /// The earliest time of the next Raft tick, while this server is removed from the group.
    pub earliest_tick_at: Time,
    /// The founding voters that have not announced readiness. Used only before the first election.
    pub unready_founders: Vec<NodeId>,
    /// When this server next announces its readiness to vote. Used only before the first election.
    pub announce_ready_to_vote_at: Time,
}

impl Lane {
    pub(super) fn new(
        context: &mut Context,
        header: &SnapshotHeader,
        log: GroupId,
        stored: StoredLog,
        parts: Vec<TrailPart>,
    ) -> Result<Self, StorageError> {
        let number = u16::try_from(log.lane()).expect("a lane's number fits its bits");
        let snapshot = snapshot_meta(&header.founding_record, &header.cut.lanes[&log]);
        let StoredLog { hard_state, doubt, reset, entries } = stored;
        let start = entries.first().map_or(reset, |first| first.index.previous());
        if start > snapshot.index {
            let detail =
                format!("it ends at entry {}, but its log begins after {start}", snapshot.index);
            return Err(StorageError::damaged(format!("the snapshot of {}", log.base()), detail));
        }
        let (covered, entries) = split_at_snapshot(&snapshot, entries);
        if covered.is_empty() {
            let SnapshotMeta { index, term, .. } = snapshot;
            let record = if entries.is_empty() {
                Record::Reset { index, term }
            } else {
                Record::Trim(index)
            };
            context.write_queue.stage(log, record);
        }
        let identity = header.founding_record.unique_id;
        let trail = Trail::recover(context.trail_bytes.clone(), identity, parts, covered);
        let config = RaftConfig {
            incarnation: Some(PLACEHOLDER_INCARNATION),
            seed: context.random.u64(..),
            election_timeout: context.election_timeout,
            heartbeat_interval: context.heartbeat_interval,
            preferred_leader: Some(header.roster.preferred_leader(log.base(), number)),
            shared_detector: true,
            lease: context.config.lease,
            // A group with several Raft logs (lanes) applies entries only as all logs commit, so followers count
            // acknowledgements too, to learn of commits sooner.
            counts_everywhere: header.cut.lanes.len() > 1,
            ..RaftConfig::new(log, context.node())
        };
        let (committed_term, config_at_last_merged_entry) =
            (snapshot.term, snapshot.configuration.clone());
        let founders = header.founding_record.config.members.voters.keys().copied();
        let last_change_index = entries.iter().rfind(|entry| is_membership_change(entry));
        let last_change_index = last_change_index.map_or(Index::ZERO, |entry| entry.index);
        let stored = Stored { hard_state, snapshot, entries, doubt };
        let mut raft = Raft::with_life(context.now, config, stored, context.random.u64(..));
        if let Some(length) = context.config.lease_length {
            raft = raft.with_lease_length(length.into());
        }
        Ok(Self {
            number,
            log,
            raft,
            output: Output::default(),
            trail,
            committed_term,
            config_at_last_merged_entry,
            last_change_index,
            known_leader_term: Term::ZERO,
            leader_changes: 0,
            leader_transfer_at: context.now,
            timestamp_advance_reminder: None,
            is_stopping: false,
            began_handover: false,
            earliest_tick_at: context.now,
            unready_founders: founders.filter(|&node| node != context.node()).collect(),
            announce_ready_to_vote_at: context.now,
        })
    }

    pub(super) fn step_raft(&mut self, context: &Context, input: Input) {
        if let Input::Message(message) = &input {
            self.mark_founder_ready(message);
        }
        self.update_may_campaign();
        self.raft.step(context.now, input, &mut self.output);
        if self.raft.term() > self.known_leader_term && self.raft.leader().is_some() {
            self.known_leader_term = self.raft.term();
            self.leader_changes += 1;
        }
        // The input may have started the first term, and so allowed this member to campaign. Check that now: while
        // campaigning is forbidden, Raft sets no timer that would trigger a later check.
        self.update_may_campaign();
    }

    /// Frees the stored entries up to the last one of a durable snapshot. All entries must have been staged.
    pub(super) fn trim_stored_log(&self, context: &mut Context, index: Index, term: Term) {
        // A storage does not remember a trim. If no entry is left to show where the log begins, a reset must, or an
        // older snapshot would pass for the whole state.
        if self.raft.last_index() == index {
            context.write_queue.stage(self.log, Record::Reset { index, term });
        }
        context.write_queue.stage(self.log, Record::Trim(index));
    }

    pub(super) fn bytes_in_memory(&self) -> u64 {
        let older = self.trail.recent().iter().take_while(|it| it.index < self.raft.first_index());
        self.raft.entries_bytes() as u64 + older.map(cost).sum::<u64>()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// Proposes an entry without commands, to advance the log's timestamp. Returns whether Raft accepted it.
    pub(super) fn propose_empty(&mut self, now: Time, timestamp: WallTime) -> bool {
        self.raft.propose(now, timestamp, Bytes::new(), &mut self.output).is_ok()
    }

    /// Whether this server leads this Raft log (lane) and is not transferring leadership, so that it can append.
    pub(super) fn takes_proposals(&self) -> bool {
        self.is_leader() && self.raft.transfer_target().is_none()
    }

    /// Whether this server can forward proposals to a leader. A joining server cannot until its log has the
    /// configuration that adds it, because Raft does not track a non-member's proposals.
    pub(super) fn forwards_proposals(&self) -> bool {
        let is_member = self.raft.configuration().is_member(self.raft.config().node);
        self.raft.leader().is_some() && !self.is_leader() && is_member
    }

    pub(super) fn status(&self) -> LaneStatus {
        LaneStatus {
            leader: self.raft.leader(),
            term: self.raft.term().0,
            commit_index: self.raft.commit_index().0,
            last_index: self.raft.last_index().0,
            last_term: self.raft.term_at(self.raft.last_index()).expect("the last term is known").0,
        }
    }
}

pub(super) fn is_membership_change(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command && Payload::decode_change(&entry.payload).is_some()
}

pub(super) fn snapshot_meta(founding: &FoundingRecord, point: &Point) -> SnapshotMeta {
    let configuration = if point.configuration.is_empty() {
        founding.first_configuration()
    } else {
        Configuration::decode(&point.configuration).expect("checked with its entry or header")
    };
    SnapshotMeta { index: point.index, term: point.term, timestamp: point.timestamp, configuration }
}

pub(super) fn to_merge_entry(entry: Entry) -> merge::Entry {
    let Entry { term, index, timestamp, kind, payload } = entry;
    let content = match kind {
        EntryKind::Configuration => Content::Configuration(payload),
        EntryKind::Command if !payload.is_empty() => Content::Commands(payload),
        EntryKind::Command | EntryKind::Noop => Content::Nothing,
    };
    merge::Entry { index, term, timestamp, content }
}

/// Splits the stored entries into those that a snapshot covers and those after it. A snapshot can be durable before the
/// log's last writes, so a log that lacks the snapshot's last entry is stale and is discarded.
pub(super) fn split_at_snapshot(
    snapshot: &SnapshotMeta,
    mut entries: Vec<Entry>,
) -> (Vec<Entry>, Vec<Entry>) {
    let covered = entries.partition_point(|entry| entry.index <= snapshot.index);
    let last = entries[..covered].last();
    let follows = last.is_none_or(|it| (it.index, it.term) == (snapshot.index, snapshot.term));
    let after = entries.split_off(covered);
    if follows { (entries, after) } else { (Vec::new(), Vec::new()) }
}
