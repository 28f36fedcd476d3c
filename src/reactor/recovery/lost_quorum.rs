//! A core that does not run: what its replicas have, and the last resort after a lost quorum.
//!
//! ```text
//!   recovered ──▶ Offline ──force──▶ staged ──issue──▶ writes, segments ──written──▶ is_durable
//! ```
//!
//! The log is written as a running core writes it, so that the node, started again, finds an entry
//! like any other. No time passes here and nobody is talked to: no replica stands for election.
//!
//! Behind the new voters the log says `Recovered`, so that the group serves nothing before it is reconciled with the
//! others (`master::census`).

use sunstar_base::collections::VecMap;
use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, NodeId, SlotSet, Term, Time, WallTime};
use sunstar_raft::{Configuration, EntryKind, ForceError};
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::frame::{FrameKind, scan_trusted};
use sunstar_wire::movement::{Order, parse_order};

use super::Recovered;
use crate::config::{ReactorConfig, RecoverError};
use crate::core::Core;
use crate::effects::Effects;
use crate::recovery;
use crate::replica::Replica;
use crate::state::movement::state::slots_of;
use crate::state::storage::persistence::Stager;

/// No time passes.
const NOW: Time = Time(0);

/// What one replica on a disk has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The group.
    pub group: GroupId,
    /// The latest term it has seen.
    pub term: Term,
    /// Its last entry; which survivor is furthest is told by the term, then the index.
    pub last_index: Index,
    /// That entry's term.
    pub last_term: Term,
    /// The members, as its log says.
    pub configuration: Configuration,
    /// The stamp of its last entry.
    pub last_timestamp: WallTime,
    /// The version that its log ends in.
    pub version: ClusterVersion,
    /// The slots that it holds or awaits in the epoch that its log ends in.
    pub slots: SlotSet,
}

impl Survivor {
    /// Whether its group is reconciled with the others before it serves again.
    pub fn will_be_reconciled(&self) -> bool {
        self.version.rules().reconciles()
    }
}

/// What the operator decides, and what follows from it for all groups of a node alike.
#[derive(Clone, Debug)]
pub struct Forcing {
    voters: Vec<NodeId>,
    abandoned: Vec<GroupId>,
    /// Of each group: a stamp after all that its lanes hold, and after the entries that name the voters. Lanes are
    /// merged by stamp, and `Recovered` must come behind every old entry and before every new one.
    stamps: VecMap<GroupId, WallTime>,
}

impl Forcing {
    /// `abandoned`: groups of which no replica is left anywhere. `survivors`: those of all cores of the node.
    pub fn new(voters: &[NodeId], abandoned: &[GroupId], survivors: &[Survivor]) -> Self {
        let mut stamps: VecMap<GroupId, WallTime> = VecMap::new();
        for survivor in survivors {
            let stamp = stamps.entry(survivor.group.base()).or_default();
            stamp.0 = stamp.0.max(survivor.last_timestamp.0.saturating_add(2));
        }
        Self { voters: voters.to_vec(), abandoned: abandoned.to_vec(), stamps }
    }
}

/// The replicas of a core whose node does not run.
pub struct Offline {
    core: Core,
    replicas: Vec<Replica>,
}

impl Offline {
    /// A core as it was when its process ended.
    ///
    /// # Errors
    /// If its node could not start from it either.
    pub fn recover(config: ReactorConfig, recovered: Recovered) -> Result<Self, RecoverError> {
        let (core, mut replicas) = recovery::recover(NOW, config, recovered)?;
        // Of a group that left, nothing survives here but a vote.
        replicas.retain(Replica::is_here);
        Ok(Self { core, replicas })
    }

    /// What the replicas have, by group.
    pub fn survivors(&self) -> Vec<Survivor> {
        self.replicas.iter().map(survivor).collect()
    }

    /// Makes the voters the whole group: see `Raft::force_configuration`. Durable once what `issue`
    /// asks for is done.
    ///
    /// # Errors
    /// If it cannot be done; then nothing is to be written.
    ///
    /// # Panics
    /// If the group is not among the survivors.
    pub fn force(&mut self, group: GroupId, forcing: &Forcing) -> Result<Survivor, ForceError> {
        let replica = self.replicas.iter_mut().find(|replica| replica.group == group);
        let replica = replica.expect("one of the survivors");
        replica.raft.force_configuration(&forcing.voters, &mut replica.output)?;
        let mut payload = Vec::new();
        if group.lane() == 0 {
            Order::Recovered { abandoned: forcing.abandoned.clone() }.encode(&mut payload);
        }
        let stamp = forcing.stamps[&group.base()];
        replica.raft.force_command(stamp, Bytes::copy_of(&payload), &mut replica.output);
        self.core.persistence.stage(group, &mut replica.output, Stager::Other);
        Ok(survivor(replica))
    }

    /// Adds what is to be written, and the segments it needs, to `effects`.
    pub fn issue(&mut self, effects: &mut Effects) {
        self.core.persistence.issue(NOW, effects);
    }

    /// A segment that was asked for exists.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        self.core.persistence.segment_ready(segment);
    }

    /// A write is durable.
    pub fn written(&mut self, write: WriteId) {
        // Nobody waits for it: what it releases are words to a Raft that ends here.
        drop(self.core.persistence.written(write));
    }

    /// Whether all that was forced is on the disk.
    pub fn is_durable(&self) -> bool {
        self.core.persistence.is_quiescent()
    }
}

fn survivor(replica: &Replica) -> Survivor {
    let (raft, last_index) = (&replica.raft, replica.raft.last_index());
    let (version, slots) = foresee(replica);
    Survivor {
        last_timestamp: raft.last_timestamp(),
        version,
        slots,
        group: replica.group,
        term: raft.term(),
        last_index,
        last_term: raft.term_at(last_index).expect("the last entry's, or the snapshot's"),
        configuration: raft.configuration().clone(),
    }
}

/// The version and the slots that the orders in a replica's log lead to, without executing anything.
fn foresee(replica: &Replica) -> (ClusterVersion, SlotSet) {
    let (machine, raft) = (&replica.machine, &replica.raft);
    let (mut version, mut slots) = (machine.version(), machine.served_slots().clone());
    machine.moving_slots().for_each(|(slot, _)| slots.insert(slot));
    let entries = raft.entries_between(replica.durable.snapshot_index(), raft.last_index());
    for entry in entries.into_iter().flatten().filter(|it| it.kind == EntryKind::Command) {
        let mut rest: &[u8] = &entry.payload;
        while let Some(frame) = scan_trusted(rest) {
            rest = &rest[frame.bytes.len()..];
            let order = (frame.kind == FrameKind::Order).then(|| parse_order(&frame).ok()?);
            match order.flatten() {
                Some(Order::Raise { version: raised, .. }) => version = version.max(raised),
                Some(Order::BeginEpoch { gained, .. }) => {
                    slots_of(&gained).for_each(|slot| slots.insert(slot));
                }
                Some(Order::Adopt { owned, lost, .. }) => {
                    slots = slots_of(&owned).chain(slots_of(&lost)).collect();
                }
                Some(Order::Settle(award)) => slots = slots_of(&award.slots).collect(),
                _ => {}
            }
        }
    }
    (version, slots)
}
