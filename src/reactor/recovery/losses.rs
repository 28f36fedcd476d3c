//! What a disk has lost of a group, and what its replica must doubt therefore.
//!
//! Recovery finds a loss once, and records it in the log before anything else is written. Every
//! start finds it there until the replica's peers have repaired it (`raft::Doubt`).
//!
//! A disk that knows nothing of a group to which its node belongs is in doubt too: this is the replica's
//! first start, or all was lost, and nothing here tells which.

use sunstar_base::{Index, NodeId};
use sunstar_raft::Doubt;
use sunstar_wal::{DoubtRecord, RecoveredGroup};

use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;

/// What a disk has lost of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Losses {
    /// The doubt that the log gives, recorded at an earlier start or found at this one.
    log: Option<Doubt>,
    /// Whether some loss was found at this start, and so is not recorded yet.
    found: bool,
    /// Whether the newest snapshot is lost, and the log cannot do without it.
    snapshot: bool,
}

impl Losses {
    /// The losses of a disk that knows nothing of a group. Only for groups with other founders, who
    /// can tell what this replica has said: a sole voter has all there is.
    pub(super) fn of_a_blank_disk() -> Self {
        let log = Some(Doubt::Blank).filter(|_| !is_planted(PlantedBug::BlankDiskVotes));
        Self { log, found: log.is_some(), snapshot: false }
    }

    /// The losses that a group's recovered `log` shows. `snapshot`: its newest snapshot is damaged.
    pub(super) fn of(log: &RecoveredGroup, snapshot: bool) -> Self {
        // A group that left this node keeps its votes only.
        let snapshot = snapshot && !log.retired && !is_complete(log);
        let snapshot = snapshot && !is_planted(PlantedBug::LostSnapshotIgnored);
        let found = log.entries_lost || log.votes_lost || snapshot;
        Self { log: log.doubt_kind().map(doubt_of), found, snapshot }
    }

    /// What the replica may have forgotten.
    pub(super) fn doubt(self) -> Option<Doubt> {
        self.log.or(self.snapshot.then_some(Doubt::Entries))
    }

    /// The record of a new loss, for a log that goes on after `last`; `None` if nothing new was
    /// found.
    pub(super) fn record(self, last: Index) -> Option<DoubtRecord> {
        let kind = self.doubt().filter(|_| self.found).map(number_of)?;
        Some(DoubtRecord { kind, resume_after: last })
    }

    /// Whether the log is of no use after the snapshot that ends at `after`: it has lost the next
    /// entries, or the snapshot that it goes on from is lost. The leader then sends all of it.
    pub(super) fn begins_anew(self, after: Index, log: &RecoveredGroup) -> bool {
        let gap = log.entries.first().is_some_and(|first| first.index > after.next());
        let marked = log.reset.is_some_and(|reset| reset.index > after);
        self.snapshot || self.doubt().is_some() && (gap || marked)
    }
}

/// Whether the log needs no snapshot: it holds every entry from the first on, or already records
/// that all are to be sent again.
fn is_complete(log: &RecoveredGroup) -> bool {
    let begun = log.reset.is_none_or(|mark| mark.index == Index::ZERO);
    let noted = log.doubt.is_some() && log.entries.is_empty();
    begun && log.entries.first().map_or(noted, |first| first.index == Index::ZERO.next())
}

/// The log that an empty disk is taken to have for a group that its node joined after the founding.
/// The replica begins when a leader writes to it, but in doubt, since there may have been one
/// before.
pub(super) fn of_an_emptied_disk() -> RecoveredGroup {
    let doubt = Losses::of_a_blank_disk().record(Index::ZERO);
    RecoveredGroup { retired: true, doubt, ..RecoveredGroup::default() }
}

/// The doubt of a replica that has left its group, should it be taken in again. The log records the
/// same.
pub(crate) fn after_leaving(before: Option<Doubt>) -> Option<Doubt> {
    DoubtRecord::of_retired(before.map(record_of)).map(|record| doubt_of(record.kind))
}

/// Logs the way on for damaged replicas that know no other voter, and so may wait for a repair for ever.
pub(super) fn report_sole_voters(node: NodeId, replicas: &[Replica]) {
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
    /// Records a loss that only the group's leader could show, so that the doubt outlasts a restart.
    pub(crate) fn record_noticed_loss(&mut self, core: &mut Core) {
        if let Some(doubt) = self.raft.take_noticed_loss() {
            tracing::warn!(
                group = %self.group,
                "the disk lacks entries that this replica has acknowledged, as after a return to an earlier copy: it \
                 does not vote until it is repaired"
            );
            core.persistence.log_mut().stage_doubt(self.group, record_of(doubt));
        }
    }
}

/// The record of a doubt that cuts no entries off.
fn record_of(doubt: Doubt) -> DoubtRecord {
    DoubtRecord { kind: number_of(doubt), resume_after: Index(u64::MAX) }
}

/// The name of a doubt in the status.
pub(crate) fn name_of(doubt: Doubt) -> &'static str {
    match doubt {
        Doubt::Entries => "entries",
        Doubt::Votes => "votes",
        Doubt::Blank => "everything",
    }
}

fn number_of(doubt: Doubt) -> u8 {
    match doubt {
        Doubt::Entries => DoubtRecord::ENTRIES,
        Doubt::Votes => DoubtRecord::VOTES,
        Doubt::Blank => DoubtRecord::EVERYTHING,
    }
}

/// Decodes the kind of a doubt. An unknown number may mean anything, so votes are then in doubt
/// too.
fn doubt_of(number: u8) -> Doubt {
    match number {
        DoubtRecord::ENTRIES => Doubt::Entries,
        DoubtRecord::EVERYTHING => Doubt::Blank,
        _ => Doubt::Votes,
    }
}
