//! Determines which entries or votes of a group a disk may have lost. Such a replica is *in doubt*.
//!
//! Recovery finds a loss once, and records it in the log before anything else is written. Every
//! start finds it there until the replica's peers have repaired it (`raft::Doubt`).
//!
//! A disk that knows nothing of a group to which its node belongs is in doubt too: this is the replica's first start,
//! or all was lost, and the disk cannot show which.

use sunstar_base::{Index, NodeId};
use sunstar_raft::Doubt;
use sunstar_wal::{LossRecord, RecoveredGroup};

use crate::core::CoreState;
use crate::replica::Replica;

/// The data of one group that a disk may have lost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DataLosses {
    /// What this replica's log may have lost, such as entries or votes, as detected at this or an earlier startup.
    log_loss_kind: Option<Doubt>,
    /// Whether some loss was found at this start, and so is not recorded yet.
    has_unrecorded_loss: bool,
    /// Whether the newest snapshot is lost, and the log alone cannot rebuild the state.
    snapshot_lost: bool,
}

impl DataLosses {
    /// Returns what an empty disk must be assumed to have lost of a group. Use it only if the group has other initial
    /// members: they remember this replica's votes and acknowledgements, whereas a sole voter could never recover them.
    pub(super) fn for_blank_disk() -> Self {
        Self { log_loss_kind: Some(Doubt::Blank), has_unrecorded_loss: true, snapshot_lost: false }
    }

    /// Determines the data losses from a group's recovered `log`. `snapshot` is true if its newest snapshot is damaged.
    pub(super) fn from_log(log: &RecoveredGroup, snapshot: bool) -> Self {
        // Ignore a lost snapshot if this node has left the group: it then needs only its Raft vote, and no data.
        let snapshot = snapshot && !log.is_retired && !is_log_self_contained(log);
        let has_unrecorded_loss = log.entries_lost || log.votes_lost || snapshot;
        let log_loss_kind = log.loss_kind().map(decode_loss_kind);
        Self { log_loss_kind, has_unrecorded_loss, snapshot_lost: snapshot }
    }

    pub(super) fn kind(self) -> Option<Doubt> {
        self.log_loss_kind.or(self.snapshot_lost.then_some(Doubt::Entries))
    }

    /// Builds the log record of a newly detected data loss, if any. The log resumes after index `last`.
    pub(super) fn to_log_record(self, last: Index) -> Option<LossRecord> {
        let kind = self.kind().filter(|_| self.has_unrecorded_loss).map(encode_loss_kind)?;
        Some(LossRecord { kind, resume_after_index: last })
    }

    /// Whether the log cannot continue the snapshot that ends at `after`, because the next entries or the log's base
    /// snapshot are lost. The leader then resends everything.
    pub(super) fn must_discard_log(self, after: Index, log: &RecoveredGroup) -> bool {
        let gap = log.entries.first().is_some_and(|first| first.index > after.next());
        let marked = log.last_reset.is_some_and(|reset| reset.index > after);
        self.snapshot_lost || self.kind().is_some() && (gap || marked)
    }
}

/// Whether the log is usable without a snapshot: it starts at the first entry, or is empty and already marked as having
/// lost data.
fn is_log_self_contained(log: &RecoveredGroup) -> bool {
    let is_from_start = log.last_reset.is_none_or(|mark| mark.index == Index::ZERO);
    let is_loss_recorded = log.data_loss.is_some() && log.entries.is_empty();
    is_from_start
        && log.entries.first().map_or(is_loss_recorded, |first| first.index == Index::ZERO.next())
}

/// Returns the log state to assume on an empty disk, for a group of which this node was not an initial member. The
/// replica is created once a leader contacts it, and assumes data loss, since it may have existed on an earlier disk.
pub(super) fn assumed_log_for_blank_disk() -> RecoveredGroup {
    let data_loss = DataLosses::for_blank_disk().to_log_record(Index::ZERO);
    RecoveredGroup { is_retired: true, data_loss, ..RecoveredGroup::default() }
}

/// Returns the data loss (entries or votes) that a removed replica must assume if it rejoins its group. The log records
/// the same loss for the removal.
pub(crate) fn assumed_loss_after_removal(before: Option<Doubt>) -> Option<Doubt> {
    LossRecord::for_retired_group(before.map(data_loss_log_record))
        .map(|record| decode_loss_kind(record.kind))
}

/// Logs recovery instructions for damaged replicas that know no other voter, and so may never be repaired.
pub(super) fn warn_of_damaged_sole_voters(node: NodeId, replicas: &[Replica]) {
    let is_stranded = |replica: &&Replica| {
        matches!(replica.raft.doubt(), Some(Doubt::Entries | Doubt::Votes))
            && replica.raft.configuration().voters == [node]
    };
    let groups: Vec<_> =
        replicas.iter().filter(is_stranded).map(|it| it.group.to_string()).collect();
    if !groups.is_empty() {
        let groups = groups.join(",");
        tracing::error!(
            "the disk has lost data of {groups}, and this node knows no other voter to fetch it from. If there is \
             none, restore a backup, or accept the loss: stop the node, and run `sunstar recover-quorum --group \
             {groups} --voters {node}` with its settings"
        );
    }
}

impl Replica {
    /// Logs a data loss that was detected from the leader's messages, so that it is remembered across a restart.
    pub(crate) fn persist_noticed_loss(&mut self, core: &mut CoreState) {
        if let Some(loss) = self.raft.take_noticed_loss() {
            tracing::warn!(
                group = %self.group,
                "the disk lacks entries that this replica has acknowledged, as after a return to an earlier copy: it \
                 does not vote until it is repaired"
            );
            core.persistence.log_mut().stage_data_loss(self.group, data_loss_log_record(loss));
        }
    }
}

/// Builds a log record of possible data loss that truncates no entries.
fn data_loss_log_record(loss: Doubt) -> LossRecord {
    LossRecord { kind: encode_loss_kind(loss), resume_after_index: Index(u64::MAX) }
}

pub(crate) fn loss_kind_name(loss: Doubt) -> &'static str {
    match loss {
        Doubt::Entries => "entries",
        Doubt::Votes => "votes",
        Doubt::Blank => "everything",
    }
}

fn encode_loss_kind(loss: Doubt) -> u8 {
    match loss {
        Doubt::Entries => LossRecord::LOST_ENTRIES,
        Doubt::Votes => LossRecord::LOST_VOTES,
        Doubt::Blank => LossRecord::LOST_ALL,
    }
}

/// Decodes the kind of a possible data loss. For safety, an unknown number means that votes may be lost too.
fn decode_loss_kind(number: u8) -> Doubt {
    match number {
        LossRecord::LOST_ENTRIES => Doubt::Entries,
        LossRecord::LOST_ALL => Doubt::Blank,
        _ => Doubt::Votes,
    }
}
